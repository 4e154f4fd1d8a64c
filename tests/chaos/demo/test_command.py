"""The demo's exit code and its views, without host processes."""

import asyncio
import json
import sys
from argparse import Namespace

import pytest

from quorate.chaos.demo import agents, command, failover, levels
from quorate.chaos.demo.terminal_view import LiveView, sparkline
from quorate.chaos.demo.view import Guarantee, View

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("broken", [None, "lost", "duplicated", "levels", "agents"])
def test_any_violation_gives_exit_code_1(monkeypatch, capsys, broken) -> None:
    def plays(module, record):
        async def play(*_):
            return record

        monkeypatch.setattr(module, "play", play)

    plays(failover, {name: int(name == broken) for name in ("lost", "duplicated")})
    plays(levels, {"held": broken != "levels"})
    plays(agents, {"held": broken != "agents"})
    code = asyncio.run(command.run(Namespace(data=None, json=True, plain=False, seconds=1)))
    assert code == (1 if broken else 0)
    assert set(json.loads(capsys.readouterr().out)) == {"lost", "duplicated", "levels", "agents"}


def test_a_terminal_gets_the_live_view_only_with_rich(monkeypatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert type(command._choose_view(Namespace(json=False, plain=False))) is LiveView
    assert type(command._choose_view(Namespace(json=False, plain=True))) is View
    monkeypatch.setitem(sys.modules, "quorate.chaos.demo.terminal_view", None)
    assert type(command._choose_view(Namespace(json=False, plain=False))) is View


@pytest.mark.parametrize(("held", "word"), [(True, "kept"), (False, "BROKEN")])
def test_a_line_shows_whether_a_guarantee_held(capsys, held: bool, word: str) -> None:
    View().guarantees([Guarantee("key", "nothing was lost", held)])
    assert capsys.readouterr().out == f"\n{word:>12}  nothing was lost\n"


def test_the_live_view_shows_each_host_and_the_progress(tmp_path, capsys) -> None:
    scenario, view = failover.FailoverScenario(tmp_path), LiveView()
    scenario.folder.close_files()
    status = {"role": "leader", "leader": "a", "term": 3, "commit_index": 50, "applied_index": 42}
    scenario.members |= {"a": failover.Member("up", status), "b": failover.Member("killed")}

    async def watch() -> None:
        async with view.following(scenario.snapshot):
            view.echo("killed b")

    asyncio.run(watch())
    words = " ".join(capsys.readouterr().out.replace("│", " ").split())
    assert "a up leader 3 42 8 0 b killed c starting" in words
    assert "s killed b" in words
    assert sparkline([(0, 0), (1, 80), (2, 80), (3, 120)]) == "█ ▄"
