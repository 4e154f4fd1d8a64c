"""The arguments of `quorate chaos`."""

import shlex
import sys
from types import SimpleNamespace

import pytest

from quorate import __main__ as command
from quorate.chaos.cli import arguments, virtual
from quorate.core.errors import UsageError


def test_groups_of_hosts_and_the_links_between_them() -> None:
    groups = arguments.groups_of(["a,b", "/", "c"])
    assert groups == [("a", "b"), ("c",)]
    assert sorted(arguments.across(groups)) == [("a", "c"), ("b", "c"), ("c", "a"), ("c", "b")]
    assert arguments.groups_of(["a b/c"]) == groups


@pytest.mark.parametrize("said", ["a,b", "a / ", "/", "a / a"])
def test_an_invalid_partition_is_refused(said: str) -> None:
    with pytest.raises(UsageError):
        arguments.groups_of([said])


def test_options_match_the_flags_and_their_replay_command() -> None:
    said = ["run", "--workload", "names", "--nemesis", "pause", "--seconds", "5", "--seed", "9"]
    args = arguments.build().parse_args([*said, "--set", "timeout_s=2.5", "--set", "cluster=x"])
    options = arguments.options_of(args)
    assert (options.workload, options.nemesis, options.seed) == ("names", "pause", 9)
    assert options.settings == {"timeout_s": 2.5, "cluster": "x"}
    again = arguments.build().parse_args(shlex.split(options.command())[2:])
    assert arguments.options_of(again) == options
    with pytest.raises(UsageError, match="NAME=VALUE"):
        arguments.options_of(arguments.build().parse_args(["run", "--set", "x"]))


def test_the_main_command_dispatches_to_chaos(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["quorate", "chaos", "run", "--workload", "nope"])
    assert command.main() == 2
    assert "choose one of register" in capsys.readouterr().err
    monkeypatch.setattr(sys, "argv", ["quorate", "chaos", "list"])
    assert command.main() == 0
    assert "isolate-leader" in capsys.readouterr().out


def test_an_undecided_seed_does_not_hide_a_broken_one():
    reports = [SimpleNamespace(verdict=verdict) for verdict in ("held", "unknown", "broken")]
    codes = [virtual._code(SimpleNamespace(plant=None), reports[:count]) for count in (1, 2, 3)]
    assert codes == [0, 3, 1]
