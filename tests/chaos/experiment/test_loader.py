"""An experiment file is read as written, and each mistake is reported with its line."""

import random
import re
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.experiment.examples import FOLDER, copy_example, examples
from quorate.chaos.experiment.loader import load
from quorate.chaos.experiment.model import Action
from quorate.chaos.experiment.parse_timeline import parse_action
from quorate.chaos.experiment.source_text import ExperimentError, Source
from tests.amounts import amount

pytestmark = pytest.mark.slow

GOOD = """\
hosts = ["a", "b", "c"]  # caf\u00e9
duration = "40 s"
timeline = [
    "at 5 s isolate the leader for 10 s",
    "at 20 s add 80 ms between a and b",
    "at 30 s kill b",
]
expect = [
    "no acknowledged write is lost",
    "strong writes resume within 2 s",
    "eventual writes never stop",
]
[settings]
timeout_s = 4
[host_settings.b]
timeout_s = 3
[[operations]]
write = "strong"
rate = 30
[[operations]]
write = "eventual"
hosts = ["a", "c"]
[[operations]]
read = "local"
"""
READ, KILL = 'read = "local"', "at 30 s kill b"


@pytest.fixture(autouse=True)
def own_import_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))


def saved(folder: Path, text: str, encoding: str = "utf-8") -> Path:
    path = folder / "mine.toml"
    path.write_bytes(text.encode(encoding))
    return path


def mistakes(folder: Path, text: str) -> list[str]:
    with pytest.raises(ExperimentError) as raised:
        load(saved(folder, text))
    return [line.removeprefix(f"{folder}/mine.toml:") for line in str(raised.value).splitlines()]


def test_a_file_is_read_as_written(tmp_path: Path) -> None:
    found = load(saved(tmp_path, GOOD))
    assert found.hosts == {"a": {"timeout_s": 4}, "b": {"timeout_s": 3}, "c": {"timeout_s": 4}}
    assert found.timeline == (
        Action("isolate", 5, 10, hosts=("leader",), line=4),
        Action("latency", 20, groups=(("a",), ("b",)), delay_s=0.08, line=5),
        Action("kill", 30, hosts=("b",), line=6),
    )
    assert [(one.kind, one.store, one.hosts, one.rate) for one in found.operations] == [
        ("write", "strong", ("a", "b", "c"), 30),
        ("write", "eventual", ("a", "c"), 20),
        ("read", "eventual", ("a", "b", "c"), 20),
    ]
    assert [(one.kind, one.level, one.limit_s, one.line) for one in found.expectations] == [
        ("no-lost-writes", None, None, 9),
        ("resumes", "strong", 2, 10),
        ("never-stops", "eventual", None, 11),
    ]


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("at 0s isolate a, a follower", {"at_s": 0, "hosts": ("a", "follower")}),
        ("at 1 min, pause the followers for 250ms", {"at_s": 60, "for_s": 0.25}),
        ("at 1 s partition a from b and c from the others", {"groups": ("a", "bc", ("others",))}),
        ("at 1 s cut from a, b to c for 2 s", {"groups": ("ab", "c"), "for_s": 2}),
        ("at 1 s add 9 ms with 3 ms jitter between a, b and c, d", {"groups": ("ab", "cd")}),
        ("at 1 s kill a follower and another follower", {"hosts": ("follower", "follower")}),
        ("at 1 s rolling restart for 9 s", {"hosts": ("all",), "for_s": 9}),
        ("at 2 seconds kill c for 3 sec", {"at_s": 2, "for_s": 3}),
        ("at 1 s  heal", {"kind": "heal"}),
    ],
)
def test_an_action_is_parsed_into_its_fields(text: str, fields: dict[str, Any]) -> None:
    action = parse_action(text, list("abcde"))
    if "groups" in fields:
        fields = {**fields, "groups": tuple(map(tuple, fields["groups"]))}
    assert action == replace(action, **fields)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_files_of_windows_editors(tmp_path: Path, encoding: str) -> None:
    wanted = load(saved(tmp_path, GOOD))
    assert load(saved(tmp_path, GOOD.replace("\n", "\r\n"), encoding)) == wanted


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_a_file_in_another_encoding_is_refused_by_name(tmp_path: Path, encoding: str) -> None:
    path = saved(tmp_path, f"# Köln\n{GOOD}", encoding)
    with pytest.raises(ExperimentError, match=f"{path.name}: the file is not UTF-8"):
        load(path)


@pytest.mark.parametrize(
    ("old", "new", "line", "text"),
    [
        ('"40 s"', "40 s", 2, "invalid TOML"),
        ('"40 s"', "\u201c40 s\u201d", 2, "invalid TOML"),
        ('"40 s"', "40", 2, "with a unit"),
        ('"40 s"', '"61 min"', 2, "at most 3600 s"),
        ('duration = "40 s"', "", 1, "the duration is missing"),
        ("expect =", "expects =", 8, "did you mean 'expect'"),
        ('["a", "b", "c"]', "10", 1, "from 1 to 9"),
        ('["a", "b", "c"]', '["a", "a"]', 1, "listed twice"),
        ('["a", "b", "c"]', '["leader"]', 1, "choose another host name"),
        ("the leader", "the laeder", 4, "did you mean 'leader'"),
        (KILL, "at 30 s kill d", 6, "unknown host 'd'"),
        (KILL, "at 30 s kil b", 6, "did you mean 'kill'"),
        (KILL, "at 30 kill b", 6, "with a unit"),
        (KILL, "at 30 s kill B", 6, "lower case"),
        (KILL, "At 30 s Kill b", 6, "lower case"),
        ("rate = 30", "rate = 0.1", 10, "raise their `rate` to at least 0.5"),
        (READ, 'call = "tally.py:Tally.add"', 24, "without .py"),
        (READ, 'call = "random:A.b"', 24, "rename random.py"),
        (KILL, "kill b", 6, "at TIME ACTION"),
        (KILL, "at 40 s kill b", 6, "ends at 40 s"),
        (KILL, "at 30 s kill b for 11 s", 6, "lasts until 41 s"),
        (KILL, "at 30 s start b", 6, "not down"),
        (KILL, 'at 31 s stop b", "at 30 s kill b', 6, "'b' is down"),
        (KILL, "at 16 s heal", 6, "no network fault"),
        (KILL, "at 30 s cut a to b", 6, "cut from HOSTS to HOSTS"),
        (KILL, "at 30 s cut from a to a", 6, "named twice"),
        (KILL, "at 30 s partition a from b", 6, "every host"),
        (KILL, "at 30 s kill follower, follower, follower", 6, "more hosts"),
        ("resume within", "recover within", 10, "write it like 'strong writes resume"),
        ("strong writes", "session writes", 10, "it has strong writes, eventual writes"),
        ("eventual writes", "eventual writes on b", 11, "'b' does not issue"),
        ("eventual writes never stop", "strong operations are linearizable", 11, "needs an op"),
        ("timeout_s = 4", "timeout = 4", 14, "did you mean 'timeout_s'"),
        ("timeout_s = 4", 'timeout_s = "4"', 14, "must be float"),
        ("timeout_s = 4", 'listen = "127.0.0.1:0"', 14, "runner"),
        ("timeout_s = 4", "seed = 4", 14, "move `seed` above"),
        ("timeout_s = 3", "election_min_s = 3", 16, "must be above election_min_s"),
        ("host_settings.b", "host_settings.d", 15, "unknown host"),
        ("rate = 30", "rate = nan", 19, "rate must be"),
        ("rate = 30", "rat = 30", 19, "did you mean 'rate'"),
        ('write = "eventual"', 'write = "eventually"', 21, "did you mean 'eventual'"),
        ('["a", "c"]', '["a", "x"]', 22, "unknown host 'x'"),
        (READ, 'read = "bounded"', 24, "needs staleness"),
        (READ, f'{READ}\nstore = "session"', 25, "would find nothing"),
        (READ, "rate = 1", 23, "exactly one of"),
        (READ, 'call = "no_such_module:A.b"', 24, "there is no no_such_module.py"),
        (READ, 'call = "fails_at_import:A.b"', 24, "ZeroDivisionError"),
        (READ, 'call = "fails_at_import:A.b"', 24, "(fails_at_import.py, line 1)"),
        (READ, 'call = "json:JSONDecoder.decode"', 24, "quorate.Agent"),
        (READ, 'call = "tally:Tally.ad"', 24, "did you mean 'add'"),
        (READ, 'call = "tally:Tally.add"', 24, "missing a required argument"),
        (READ, 'call = "tally:Tally"', 24, "module:Class.method"),
    ],
)
def test_a_mistake_has_its_line(tmp_path: Path, old: str, new: str, line: int, text: str) -> None:
    copy_example("agent-failover", tmp_path)
    (tmp_path / "fails_at_import.py").write_text("1 / 0")
    (tmp_path / "random.py").write_text("")
    (found,) = mistakes(tmp_path, GOOD.replace(old, new, 1))
    assert found.startswith(f"{line}: ")
    assert text in found


def test_all_mistakes_are_reported_together(tmp_path: Path) -> None:
    text = GOOD.replace("kill b", "kill d").replace("never", "nevr").replace("rate", "rte")
    found = mistakes(tmp_path, text.replace("timeout_s", "timeout"))
    assert [int(line.partition(":")[0]) for line in found] == [6, 11, 14, 16, 19]


def test_lines_are_found_in_any_style_of_toml(tmp_path: Path) -> None:
    text = """a = '''
b = [1]
'''
"c.d" . e = [ # ] "
  1979-05-27 07:32:00, "\\"]",
  {f = [
    2]},
]
[[g]]
[[g]]
[[g.h]]
i = \"\"\"x\\\"\"\"\"\"
j = 1
"""
    source = Source(saved(tmp_path, text))
    places = [("a",), ("c.d", "e", 1), ("c.d", "e", 2, "f", 0), ("g", 1), ("g", 1, "h", 0, "j")]
    assert [source.line(place) for place in places] == [1, 5, 7, 10, 13]


def test_files_that_cannot_be_read(tmp_path: Path) -> None:
    for path in (tmp_path, tmp_path / "missing.toml", saved(tmp_path, "#" * 2**21)):
        with pytest.raises(ExperimentError, match=re.escape(f"{path}: the file")):
            load(path)
    assert "invalid TOML" in mistakes(tmp_path, "a = " + "[" * 5000)[0]


def test_a_damaged_file_loads_or_is_refused_with_lines(tmp_path: Path) -> None:
    rng = random.Random(1)
    values = ["[]", "{}", "[[]]", "[{}]", '""', "-1", "inf", "true", "07:32:00", '["x"]', "9" * 400]
    words = re.findall(r"\w+|\W", GOOD)
    for _ in range(amount(100, soak=300)):
        if rng.random() < 0.5:
            old = rng.choice(re.findall(r'= \[[^]]*\]|= .*|(?<=  )".*"', GOOD))
            text = GOOD.replace(old, ("= " if old[0] == "=" else "") + rng.choice(values), 1)
        else:
            changed = list(words)
            changed[rng.randrange(len(words))] = rng.choice([*words, *values, ""])
            text = "".join(changed)
        try:
            load(saved(tmp_path, text))
        except ExperimentError:
            for line in mistakes(tmp_path, text):
                assert 1 <= int(line.partition(":")[0]) <= text.count("\n") + 1, text


@pytest.mark.parametrize("name", examples())
def test_a_copied_example_loads(tmp_path: Path, name: str) -> None:
    file = copy_example(name, tmp_path)[0]
    assert load(file).expectations
    assert file.read_bytes() == (FOLDER / file.name).read_bytes()
