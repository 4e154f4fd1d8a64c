"""`quorate chaos run FILE` and `quorate chaos example`, with the examples in virtual time."""

import io
import json
import os
import re
import sys
from pathlib import Path

import pytest

from quorate.chaos.cli.main import main
from quorate.chaos.experiment.examples import MODULES, examples
from tests.tidy.source import ROOT

pytestmark = pytest.mark.slow

Output = pytest.CaptureFixture[str]
SOAK = pytest.mark.skipif(os.environ.get("QUORATE_SOAK") != "1", reason="needs QUORATE_SOAK=1")
IMPOSSIBLE = """
duration = "4 s"
seed = 5
timeline = ["at 1 s isolate a for 2 s"]
expect = ["strong writes on a never stop", "no acknowledged write is lost"]
operations = [{write = "strong", rate = 10}]
"""
ALWAYS_FAILS = """
import quorate
print("imported")
class Boom(quorate.Agent):
    async def go(self):
        print("called")
        raise ValueError("kaboom")
"""


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[SOAK] if name in MODULES else []) for name in examples()]
)
def test_an_example_holds_in_virtual_time(name: str, capsys: Output) -> None:
    assert main(["example", name]) == 0
    code = main(["run", f"{name}.toml", "--virtual", "--no-report"])
    assert code == 0, capsys.readouterr().out


def test_an_impossible_expectation_fails_with_its_reason(capsys: Output) -> None:
    Path("mine.toml").write_text(IMPOSSIBLE)
    assert main(["run", "mine.toml", "--virtual"]) == 1
    out = capsys.readouterr().out
    assert re.search(r"broken +strong writes on a never stop\n +strong writes on host a stop", out)
    assert re.search(r"held +no acknowledged write is lost", out)
    verdict, report = out.splitlines()[-2:]
    assert verdict == "verdict: broken"
    assert "on a never stop" in Path(report.removeprefix("report: ")).read_text(encoding="utf-8")


@pytest.mark.parametrize(("more", "seed"), [([], 5), (["--seed", "1"], 1)])
def test_json_output_has_the_verdicts_and_the_seed(
    more: list[str], seed: int, capsys: Output
) -> None:
    Path("mine.toml").write_text(IMPOSSIBLE)
    assert main(["run", "mine.toml", "--virtual", "--json", "--no-report", *more]) == 1
    body = json.loads(capsys.readouterr().out)
    assert (body["verdict"], body["seed"]) == ("broken", seed)
    assert [one["verdict"] for one in body["expectations"]] == ["broken", "held"]


def test_an_agent_that_prints_and_always_fails(capsys: Output) -> None:
    Path("always_fails.py").write_text(ALWAYS_FAILS)
    Path("mine.toml").write_text(
        'hosts = 1\nduration = "1 s"\n'
        'operations = [{write = "strong"}, {call = "always_fails:Boom.go"}]'
    )
    assert main(["run", "mine.toml", "--virtual", "--json", "--no-report"]) != 0
    body = json.loads(capsys.readouterr().out)
    assert body["verdict"] == "invalid"
    assert re.search("Boom.go calls was acknowledged; .*ValueError: kaboom", body["notes"][0])


def test_the_only_host_counts_while_it_is_down(capsys: Output) -> None:
    Path("mine.toml").write_text(
        'hosts = 1\nduration = "5 s"\ntimeline = ["at 1 s kill a for 1 s"]\n'
        'expect = ["writes resume within 3 s"]\noperations = [{write = "strong", rate = 10}]'
    )
    assert main(["run", "mine.toml", "--virtual", "--no-report"]) == 0, capsys.readouterr().out


def test_output_in_an_encoding_without_every_character(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.BytesIO(), "ascii"))
    Path("mine.toml").write_text('hosts = 1\nduration = "1 s"\noperations = [{write = "strong"}]')
    assert main(["run", "mine.toml", "--virtual", "--no-report", "--folder", "caf\u00e9"]) == 0


def test_expectations_are_unknown_after_an_early_end(capsys: Output) -> None:
    Path("mine.toml").write_text(IMPOSSIBLE.replace("isolate a", "isolate the leader"))
    main(["run", "mine.toml", "--virtual", "--json", "--no-report", "--plant", "commits-alone"])
    body = json.loads(capsys.readouterr().out)
    assert body["verdict"] == "broken"
    assert [one["verdict"] for one in body["expectations"]] == ["unknown", "unknown"]


@SOAK
@pytest.mark.parametrize("name", ["leader-kill.toml", "slow-disk.toml"])
def test_the_experiment_of_the_manual_holds(name: str, capsys: Output) -> None:
    page = (ROOT / "docs/guide/experiments.md").read_text(encoding="utf-8")
    Path("mine.toml").write_text(page.partition(name)[2].split("```toml")[1].split("```")[0])
    assert main(["run", "mine.toml", "--virtual"]) == 0, capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("run mine.toml --hosts 3 --set a=1", "--hosts, --set cannot be used"),
        ("run mine.toml --workload register", "--workload cannot be used"),
        ("run mine.toml --seed -1", "--seed must be"),
        ("run --virtual", "needs an experiment file"),
        ("run wrong.toml", "wrong.toml:4: unknown host 'x'"),
        ("run slow-link", "quorate chaos example slow-link"),
        ("example slow-lnk", "did you mean 'slow-link'"),
        ("example agent-failover", "tally.py exists"),
    ],
)
def test_wrong_usage_starts_nothing(words: str, text: str, capsys: Output) -> None:
    Path("mine.toml").write_text(IMPOSSIBLE)
    Path("wrong.toml").write_text(IMPOSSIBLE.replace("isolate a", "isolate x"))
    Path("tally.py").write_text("mine = 1")
    assert main(words.split()) == 2
    assert text in capsys.readouterr().err
    assert sorted(os.listdir()) == ["mine.toml", "tally.py", "wrong.toml"]


def test_the_manual_and_the_command_list_every_example(capsys: Output) -> None:
    page = (ROOT / "docs/reference/experiments.md").read_text(encoding="utf-8")
    section = page.partition("## Examples")[2].partition("\n## ")[0]
    documented = re.findall(r"`([a-z-]+)`", section)
    assert main(["example"]) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == sorted(documented)
