"""The workloads of chaos tests run in virtual time, replay from a seed, and use their own check."""

import json
import random
from dataclasses import replace

import pytest

from quorate.chaos.cli.main import main
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run
from quorate.chaos.virtual.workload import WorkloadSubject, subject_for
from quorate.chaos.workloads.catalogue import WORKLOADS
from quorate.chaos.workloads.client import here
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.errors import Unavailable
from quorate.hosts.api.agent import Agent

pytestmark = pytest.mark.slow


def report_of(name, slowdown=4.0):
    options = draw(1, (name,), seconds=1.0, hosts=3, kinds=("kill",), per_s=2)
    return Run(replace(options, slowdown=slowdown), [subject_for(name)]).run()


def command(capsys, *words):
    code = main(["virtual", *words])
    printed = capsys.readouterr()
    return code, printed.out + printed.err


@pytest.fixture(autouse=True)
def short_settling(monkeypatch):
    monkeypatch.setattr(WorkloadSubject, "settle_s", 1.0)


@pytest.mark.parametrize("name", WORKLOADS)
def test_every_workload_holds_under_kills(name):
    report = report_of(name, 1.0 if name == "limits" else 4.0)  # a limit must be half used
    assert (report.verdict, report.findings) == ("held", [])
    assert report.faults["kill"] > 0


@pytest.mark.parametrize("name", ["messages", "runs"])
def test_agents_keep_no_random_state_between_runs(name):
    assert report_of(name, 12.0).hash == report_of(name, 12.0).hash


class Locator(Agent):
    async def locate(self):
        async with here("turn").op("turn", None, self.host_id) as op:
            op.ok()


class Own(Workload):
    """Rejects every history, and describes it in the violation."""

    agents = (Locator,)
    clients_per_host, rate_per_client = 1, 10.0

    async def setup(self, client):
        for host in client.peers:
            await client.host.agents.start(Locator, host, hints={"host": host})

    async def invoke(self, client):
        async with client.op("call", None, (random.random(), client.now())) as op:
            op.ok(await client.host.agents.get(client.rng.choice(client.peers)).locate())

    async def final_reads(self, client):
        async with client.op("final") as op:
            op.ok()

    def check(self, history):
        ops = history.operations
        assert all(op.value[1] == history.seconds(op.start) for op in ops if op.f == "call")
        turns = sorted({op.value + op.host for op in ops if op.f == "turn"})
        finals = sorted(op.host for op in ops if op.f == "final")
        return evaluated("own", 1, [Anomaly("seen", f"{turns} {finals}")], history=history)


def test_a_users_workload_is_checked_and_replays(capsys):
    words = ["--workload", f"{__name__}:Own", "--hosts", "3", "--seconds", "0.5", "--json"]
    code, printed = command(capsys, *words, "--seeds", "1", "--jobs", "1")
    (failed,) = json.loads(printed.splitlines()[0])["failed"]
    assert (code, failed["findings"]) == (1, ["seen: ['aa', 'bb', 'cc'] ['a', 'b', 'c']"])

    first, second = (command(capsys, *failed["replay"].split()[3:]) for _ in range(2))
    assert first == second
    assert failed["findings"][0] in first[1]


class Quiet(Workload):
    async def invoke(self, client):
        async with client.op("nothing") as op:
            op.ok()

    def check(self, history):
        return Verdict("held", "quiet", 1)


class Undecided(Quiet):
    def check(self, history):
        return Verdict("unknown", "quiet", 1, notes=["too hard"])


class CheckRaises(Quiet):
    def check(self, history):
        raise KeyError("x")


class FinalFails(Quiet):
    async def final_reads(self, client):
        raise Unavailable("no answer")


class InvokeRaises(Quiet):
    async def invoke(self, client):
        raise KeyError("x")


@pytest.mark.parametrize(
    ("name", "verdict", "finding"),
    [
        ("Undecided", "unknown", "too hard"),
        ("CheckRaises", "unknown", "the check raised KeyError"),
        ("FinalFails", "unknown", "raised Unavailable"),
        ("InvokeRaises", "broken", "raised KeyError"),
    ],
)
def test_doubts_and_errors_are_no_pass(name, verdict, finding):
    report = report_of(f"{__name__}:{name}")
    assert report.verdict == verdict
    assert finding in report.findings[0]


def test_an_unknown_workload_is_refused(capsys):
    code, printed = command(capsys, "--workload", "nothing")
    assert code == 2
    assert "choose one of register" in printed
