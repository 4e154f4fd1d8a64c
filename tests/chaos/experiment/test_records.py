"""Expectations about the program's records, and the keys that start the user's commands."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import UsageError, chaos
from quorate.chaos.experiment.coordination_checks import check_coordination
from quorate.chaos.experiment.loader import load
from quorate.chaos.experiment.parse_expectations import parse_expectation
from quorate.chaos.experiment.source_text import ExperimentError
from quorate.chaos.process import records
from quorate.chaos.report.fault_spans import Fault
from tests.chaos.experiment.test_user_code import findings, run, write

pytestmark = pytest.mark.slow

FLEET = """
import asyncio, itertools
from quorate import chaos

async def work(name, **fields):
    while True:
        chaos.record(name, **fields)
        await asyncio.sleep(0.2)

async def reports(host):
    await host.singleton("reports", lambda token: work("reports", token=token), ttl=1)

async def orders(host):
    async def own(shard, token):
        await work("orders", shard=shard, token=token)

    await host.shards("orders", 4, own, ttl=1)

async def uncoordinated(host):
    await work("rogue", token=1)

async def prices(host):
    config = await host.kv.follow("price")
    for number in itertools.count():
        if host.id == "c" and number % 5 == 0:
            chaos.record("price", sent=number)
            await host.kv.put("price", number)
        chaos.record("price", seen=config.get("price"))
        await asyncio.sleep(0.1)

def moved(records):
    assert len({record.process for record in records if record.name == "reports"}) == 2

def misspelled(records):
    return all(record.fields for record in records if record.name == "reprots")
"""
ONE, SINGLETON = "x has at most one holder", "singleton x resumes within 4 s"
SHARDS, CONFIG = "all 2 shards of x are owned within 6 s", "configuration x arrives within 1 s"
KILL = [Fault("kill", 3, 5, ("a",))]
PAUSE = [Fault("pause", 1.5, 3, ("a",))]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "fleet.py").write_text(FLEET)
    yield tmp_path
    sys.modules.pop("fleet", None)


def test_the_records_of_hooks_show_how_work_moves_when_its_holder_dies(folder: Path) -> None:
    expected = {
        "reports has at most one holder": "held",
        "orders has at most one holder": "held",
        "rogue has at most one holder": "broken",
        "singleton reports resumes within 4 s": "held",
        "singleton reports resumes within 300 ms": "broken",
        "singleton reprots resumes within 4 s": "unknown",
        "all 4 shards of orders are owned within 4 s": "held",
        "all 5 shards of orders are owned within 4 s": "broken",
        "configuration price arrives within 2 s": "held",
        "configuration price arrives within 1 ms": "broken",
        "fleet:moved holds for the records": "held",
        "fleet:misspelled holds for the records": "unknown",
    }
    result = run(
        folder,
        "",
        duration="6 s",
        on_start=[f"fleet:{hook}" for hook in ("reports", "orders", "uncoordinated", "prices")],
        timeline=["at 1 s kill the holder of reports"],
        expect=list(expected),
    )
    assert [word for word, _ in findings(result)] == list(expected.values()), result.text()
    assert result.verdict == "broken"


def test_nothing_recorded_is_unknown_and_has_no_holder_to_kill(folder: Path) -> None:
    expect = [ONE, "fleet:misspelled holds for the records"]
    keys = {"hosts": 1, "duration": "1 s", "on_start": [], "expect": expect}
    result = run(folder, "", **keys)
    assert [word for word, _ in findings(result)] == [result.verdict] * 2 == ["unknown"] * 2
    result = run(folder, "", timeline=["at 0 s kill the holder of x"], **keys)
    assert result.verdict == "invalid"
    assert "no process has recorded 'x' with a token" in result.notes[0]


@pytest.mark.parametrize(
    ("sentence", "script", "faults", "verdict"),
    [
        (ONE, "1 a token=1, 2 b token=2, 3 b token=2", KILL, "held"),
        (ONE, "1 a token=1, 2 b token=2, 4 a token=1", KILL, "broken"),
        (ONE, "1 a token=1, 2 b token=2, 4 a token=1", PAUSE, "unknown"),
        (ONE, "1 a token=1, 2 b token=2, 4 a token=1, 5 a token=1", PAUSE, "broken"),
        (ONE, "1 a shard=1", KILL, "unknown"),
        (SINGLETON, "1 a n=1, 4 b n=1, 7 b n=1", KILL, "held"),
        (SINGLETON, "1 a n=1, 4 b n=1", KILL, "broken"),
        (SINGLETON, "1 a n=1, 4 a n=1, 7 a n=1", [], "unknown"),
        (SINGLETON, "1 a n=1, 4 a n=1, 7 a n=1", [Fault("kill", 8, None, ("a",))], "unknown"),
        (SINGLETON, "5 a n=1, 8 b n=1", [Fault("kill", 6, None, ("a",))], "held"),
        (SINGLETON, "8 b n=1", KILL, "broken"),
        (SHARDS, "5 a shard=0, 5 b shard=1", KILL, "held"),
        (SHARDS, "5 a shard=0, 5 b shard=2", KILL, "unknown"),
        (CONFIG, "1 w sent=1, 1.2 w sent=2, 1.5 a seen=2, 1.5 b seen=2", [], "held"),
        (CONFIG, "1 w sent=1, 1.5 a seen=1", [], "broken"),
        (CONFIG, "4 w sent=1, 4.1 b seen=1, 5.5 a seen=1", KILL, "held"),
        (CONFIG, "4 w sent=1, 4.1 b seen=1, 6.5 a seen=1", KILL, "broken"),
        (CONFIG, "1 w sent=1", [], "unknown"),
        (CONFIG, "1 a seen=1, 1 b seen=1", [], "unknown"),
        (CONFIG, "1 w sent=1, 1 a seen=1, 1 b seen=1, 2 w sent=1", [], "unknown"),
    ],
)
def test_a_script_of_records_gets_its_verdict(
    sentence: str, script: str, faults: list[Fault], verdict: str
) -> None:
    rows = [step.replace("=", " ").split() for step in script.split(", ")]
    made = [records.Record("x", who, float(at), {key: int(n)}) for at, who, key, n in rows]
    word, reason = check_coordination(parse_expectation(sentence, ()), made, faults, "ab", 10.0)
    assert word == verdict, reason


def test_a_record_does_nothing_outside_an_experiment_and_is_bounded_inside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    chaos.record("x", value=object())
    monkeypatch.setenv(records.FILE_VARIABLE, str(tmp_path / records.FILE))
    with pytest.raises(UsageError, match="must be JSON"):
        chaos.record("x", value=object())
    chaos.record("x", name="a\n\u2028b")
    assert [one.fields for one in records.read_records(tmp_path, 0)] == [{"name": "a\n\u2028b"}]
    monkeypatch.setattr(records, "FILE_BYTES_MAX", 100)
    for _ in range(100):
        chaos.record("x")
    assert (tmp_path / records.FILE).stat().st_size < 200
    with pytest.raises(ValueError, match="exceed"):
        records.read_records(tmp_path, 0)


CLIENT = '[clients]\nw = ["python"]\n'


@pytest.mark.parametrize(
    ("tables", "keys", "message"),
    [
        ("", {"command": "python app.py"}, "must be a list"),
        ("", {"command": ["python app.py"]}, "quote each argument separately"),
        ("", {"command": []}, "needs a program"),
        ("", {"command": ["python", 1]}, "an argument must be a quoted string"),
        ("[env]\nPORT = 80", {"command": ["python"]}, "PORT must be a quoted string"),
        ('[env]\nPORT = "80"', {"on_start": []}, "the file has neither"),
        ('[clients]\na = ["python"]', {}, "'a' is a host"),
        ('[clients]\nleader = ["python"]', {}, "choose another client name"),
        (CLIENT + "expect = []", {}, "move `expect` above"),
        (CLIENT, {"timeline": ["at 1 s stall the disk of w"]}, "a client has no disk"),
        (CLIENT, {"timeline": ["at 1 s start the holder of x"]}, "holds nothing"),
        (CLIENT, {"timeline": ["at 1 s send a burst of 5 writes"]}, "it has none"),
        (CLIENT, {"expect": ["all 0 shards of x are owned within 1 s"]}, "from 1 to"),
    ],
)
def test_mistakes_are_reported_before_any_program_starts(
    folder: Path, tables: str, keys: dict[str, object], message: str
) -> None:
    with pytest.raises(ExperimentError, match=message):
        load(write(folder, tables, duration="3 s", **keys))


def test_a_command_keeps_its_text_and_is_refused_in_virtual_time(folder: Path) -> None:
    command = ["python", "{name}", "$HOME; {other} *"]
    experiment = load(write(folder, "", duration="1 s", command=command))
    assert experiment.programs["b"].command == ("python", "b", "$HOME; {other} *")
    with pytest.raises(UsageError, match="omit --virtual"):
        run(folder, "", duration="1 s", command=command)
