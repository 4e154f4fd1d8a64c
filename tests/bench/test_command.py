"""What `quorate bench` reports about peers, bad files, full disks and its duration."""

import asyncio
import errno
import io
import json
import os
import pkgutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.bench import duration_estimate, results_file
from quorate.bench.__main__ import main
from quorate.bench.cases import QUESTIONS
from quorate.bench.cases.context import Context
from quorate.bench.plan import FULL, QUICK
from quorate.bench.runner import run
from quorate.bench.systems import AGENT_SYSTEMS, SYSTEMS, peer_list
from quorate.bench.systems.base import Missing
from quorate.bench.systems.proxied_links import ProxiedLinks
from quorate.bench.systems.quorate_kv import QuorateGroup
from tests.bench.support import lines_of, result

pytestmark = pytest.mark.processes

ENV = {**os.environ, "PYTHONPATH": str(Path(quorate.__file__).parent.parent)}


def test_every_group_names_a_command_set_that_exists() -> None:
    groups = [QuorateGroup]
    while groups:
        group = groups.pop()
        assert pkgutil.resolve_name(f"quorate.bench.workers.{group.command_set}")
        groups += group.__subclasses__()


def test_the_main_command_hands_over() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "quorate", "bench", "--help"],
        env=ENV,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stderr
    for word in ("run", "tradeoffs", "compare", "report", "peers"):
        assert word in done.stdout


def test_every_peer_of_the_catalogue_is_listed_and_looking_installs_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["peers", "--json"]) == 0
    found = {row["name"]: row for row in json.loads(capsys.readouterr().out)}
    wanted = {*SYSTEMS, *AGENT_SYSTEMS} - {"quorate"}
    assert wanted <= set(found)
    assert found["pysyncobj"]["state"] == "here"
    assert found["etcd"]["state"] == "missing"
    assert "apt-get install" in found["etcd"]["how"]
    assert "etcdmain.Main" in found["etcd"]["how"]
    assert "golang-go" in found["etcd's Go load driver"]["how"]
    assert all(row["how"] for row in found.values() if row["state"] != "here")
    assert list(tmp_path.iterdir()) == []


def test_a_list_of_peers_says_how_below_the_name() -> None:
    here, away = (
        peer_list.PeerStatus("a", "here", "1.2"),
        peer_list.PeerStatus("b", "missing", how="buy it"),
    )
    assert peer_list.lines([here, away]) == ["a  here 1.2", "b  missing", "   buy it"]


def test_a_full_run_takes_longer_than_a_quick_one_and_every_question_counts() -> None:
    names = list(QUESTIONS)
    quick = duration_estimate.minutes(QUICK, names, list(SYSTEMS), list(AGENT_SYSTEMS))
    full = duration_estimate.minutes(FULL, names, list(SYSTEMS), list(AGENT_SYSTEMS))
    assert 1 < quick < full < 240
    assert all(duration_estimate.seconds_of(QUICK, name, 1) > 0 for name in names)


def test_a_disk_that_is_full_keeps_the_old_file_and_leaves_no_half_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "result.json"
    results_file.write(path, result())
    before = path.read_bytes()

    class FullFile(io.FileIO):
        def write(self, data):
            super().write(data[: len(data) // 2])
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with (
        monkeypatch.context() as patch,
        pytest.raises(results_file.NotWritten, match="No space left"),
    ):
        patch.setattr(Path, "open", lambda half, mode: FullFile(half, mode))
        results_file.write(path, result(1))
    assert path.read_bytes() == before
    assert [file.name for file in tmp_path.iterdir()] == ["result.json"]


def test_results_are_printed_although_their_file_cannot_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def measured(**_: Any) -> dict[str, Any]:
        return result()

    monkeypatch.setattr("quorate.bench.__main__.run", measured)
    blocked = tmp_path / "a file"
    blocked.write_text("")
    assert main(["run", "--quick", "--json", str(blocked / "result.json")]) == 1
    captured = capsys.readouterr()
    assert "25,000" in captured.out
    assert "could not be written" in captured.err
    assert "minutes" in captured.err


def test_a_document_that_is_no_result_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "other.json"
    path.write_text(json.dumps({"schema": results_file.SCHEMA, "results": {}}))
    assert main(["report", str(path), "--out", str(tmp_path / "out")]) == 2
    assert "is not a whole result: it has no plan, machine, systems" in capsys.readouterr().err
    assert main(["compare", str(tmp_path), str(path)]) == 2
    assert "directory" in capsys.readouterr().err


def test_quick_and_full_exclude_each_other(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as raised:
        main(["run", "--quick", "--full"])
    assert raised.value.code == 2
    assert "not allowed with" in capsys.readouterr().err


def test_a_report_without_matplotlib_says_what_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    results_file.write(tmp_path / "result.json", result())
    assert main(["report", str(tmp_path / "result.json"), "--out", str(tmp_path / "out")]) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert 'pip install ".[plots]"' in line


@pytest.mark.parametrize(
    ("only", "missing"),
    [
        (["failover"], []),
        (["headline"], ["etcd", "redis", "redis-waitaof"]),
        (["failover", "overload"], ["overload"]),
    ],
)
def test_a_run_names_only_what_it_needs_and_does_so_before_it_measures(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    only: list[str],
    missing: list[str],
) -> None:
    async def ask(context: Context) -> None:
        context.echo("measuring")

    monkeypatch.setitem(QUESTIONS, only[0], ask)
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    for variable in ("PATH", "QUORATE_CACHE", "XDG_CACHE_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    options = [word for name in only for word in ("--only", name)]
    assert main(["run", "--quick", "--seconds", "0.01", "--data", str(tmp_path), *options]) == 0
    out, errors = capsys.readouterr()
    _, *lines, last = errors.splitlines()
    assert ([line.split()[0] for line in lines], last) == (missing, "measuring")
    assert all("install" in line for line in lines)
    assert ("etcd" in out + errors) == ("etcd" in missing)
    assert "Verdict" not in out


@pytest.mark.parametrize(
    ("only", "system", "why"),
    [
        ("agents_failover", "ray", "--quick skips it"),
        ("failover", "redis", "it does not take part in failover"),
    ],
)
def test_a_run_says_why_it_leaves_out_a_named_system(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    only: str,
    system: str,
    why: str,
) -> None:
    def interrupted(running: Any) -> None:
        running.close()
        raise KeyboardInterrupt

    monkeypatch.setattr("quorate.bench.__main__.until_interrupted", interrupted)
    with suppress(KeyboardInterrupt):
        main(["run", "--quick", "--only", only, "--systems", system])
    assert f"{system} is not measured: {why}" in capsys.readouterr().err


def test_without_a_toxiproxy_the_run_goes_on_and_says_how_to_get_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(tmp_path / "none"))
    with pytest.raises(Missing, match="install-toxiproxy"):
        ProxiedLinks.check()
    said: list[str] = []
    plan = QUICK.changed(seconds=0.01, repetitions=None)
    result = asyncio.run(
        run(
            plan=plan,
            questions=["overload"],
            systems=[],
            data=tmp_path,
            command="",
            echo=said.append,
        )
    )
    assert result["failed"] == {}
    assert "install-toxiproxy" in said[0]
    assert any("install-toxiproxy" in line for line in lines_of(result["results"]))
