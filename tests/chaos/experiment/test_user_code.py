"""Experiments with the user's own code: deploys, invariants, start hooks and bursts."""

import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.chaos.experiment.loader import load
from quorate.chaos.experiment.run import ExperimentRun
from quorate.chaos.experiment.source_text import ExperimentError
from quorate.chaos.experiment.virtual import run_virtual
from quorate.chaos.live.runner.options import RunResult
from quorate.chaos.report.run_data import Call, read_folder

pytestmark = pytest.mark.slow

WALLETS = '''
from decimal import Decimal
import quorate

class Wallet(quorate.Agent):
    consistency = "strong"

    async def deposit(self, cents: int) -> int:
        total = await self.state.get("total", default=0) + cents
        await self.state.put("total", total)
        return total

    async def statement(self, year: int, *, note: str) -> dict:
        return {year: [Decimal("1.10"), b"raw", note * 100]}

    async def count_start(self) -> None:
        await self.state.put("starts", await self.starts() + 1)

    async def starts(self) -> int:
        return await self.state.get("starts", default=0)

class Forgetful(Wallet):
    """The injected bug: the balance is an attribute, which a failover resets."""
    total = 0

    async def deposit(self, cents: int) -> int:
        self.total += cents
        return self.total

def no_deposit_is_lost(calls):
    seen = set()
    for call in calls:
        if call.outcome == "ok":
            balance = (call.agent, call.result)
            assert balance not in seen, f"{call.agent} reached {call.result} twice"
            seen.add(balance)

def statements_are_whole(calls):
    for call in calls:
        assert (call.method, call.args, call.kwargs) == ("statement", [2026], {"note": "n"})
        assert (call.host, call.error) == ("a", None) and 0 <= call.start <= call.end < 2
        assert call.result == {2026: [Decimal("1.10"), b"raw", "n" * 100]}

def misspelled(calls):
    return all(call.result > 0 for call in calls if call.method == "depsit")

def filters_by_result(calls):
    for call in calls:
        if call.result and call.method == "depsit":
            assert call.result > 0

OVERDRAFTS = []

async def overdraws(host):
    OVERDRAFTS.append(host.id)

def no_overdraft(calls):
    assert calls[0].result and not OVERDRAFTS

def refuses(calls):
    return False

def bare(calls):
    assert calls[0].result is None

def crashes(calls):
    return calls[0].balance

def lists(calls):
    return [call.result for call in calls]

async def awaits(calls):
    pass

async def double(number: int) -> int:
    return 2 * number

async def workers(host):
    await host.agents.get(Wallet, "wallet-0").count_start()
    await host.queue("numbers").work(double)

async def deposits_a_million(host):
    for number in range(3):
        await host.agents.get(Wallet, f"wallet-{number}").deposit(1_000_000)

def keeps_a_failing_task(host):
    import asyncio

    keeps_a_failing_task.task = asyncio.create_task(fails(host))

async def fails(host):
    raise ValueError("no database")
'''
DEPOSITS = '[[operations]]\ncall = "wallets:Wallet.deposit"\nargs = [1]\nkeys = 3\nrate = 10\n'


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "wallets.py").write_text(WALLETS)
    yield tmp_path
    sys.modules.pop("wallets", None)


def write(folder: Path, operations: str = DEPOSITS, **keys: object) -> Path:
    path = folder / "test.toml"
    path.write_text("".join(f"{key} = {value!r}\n" for key, value in keys.items()) + operations)
    return path


def run(folder: Path, operations: str = DEPOSITS, **keys: object) -> RunResult:
    return run_virtual(load(write(folder, operations, **keys)), folder=folder, report=False)


def findings(result: RunResult) -> list[tuple[str, str]]:
    return [(one["verdict"], one["reason"]) for one in result.expectations]


@pytest.mark.parametrize("waits", [True, False])
def test_a_rolling_restart_neither_calls_unready_hosts_nor_blames_the_agent(
    folder: Path, monkeypatch: pytest.MonkeyPatch, waits: bool
) -> None:
    if not waits:  # then the calls wait in the host
        monkeypatch.setattr(ExperimentRun, "is_unready", lambda *_: False)
    timeline, expect = ["at 1 s rolling restart for 3 s"], ["Wallet.deposit calls never stop"]
    operations = DEPOSITS.replace("rate = 10", "rate = 40")
    result = run(folder, operations, duration="5 s", timeline=timeline, expect=expect)
    record = read_folder(result.folder)
    assert {call.outcome for call in record.calls} == {"ok"}
    early = [
        call
        for fault in record.faults
        for call in record.calls
        if call.host in fault.hosts and 0 < call.start - fault.lasts_until(5) < 0.05
    ]
    assert bool(early) != waits
    assert result.verdict == "held" or not waits, result.text()


@pytest.mark.parametrize(("cls", "verdict"), [("Wallet", "held"), ("Forgetful", "broken")])
def test_the_users_invariant_finds_a_balance_that_a_failover_resets(
    folder: Path, cls: str, verdict: str
) -> None:
    operations = DEPOSITS.replace("Wallet", cls).replace("keys = 3", "keys = 6")
    result = run(
        folder,
        operations + '[[operations]]\nwrite = "strong"\nrate = 2\n[settings]\nagent_lease_s = 1.0',
        duration="5 s",
        timeline=["at 1 s kill b for 3 s"],
        expect=["wallets:no_deposit_is_lost holds", "no acknowledged write is lost"],
    )
    own, built_in = findings(result)
    assert result.verdict == own[0] == verdict, result.text()
    assert ("twice" if verdict == "broken" else "the function examined") in own[1]
    assert built_in[0] == "held"
    assert "your agents' state is not examined" in built_in[1]


def test_a_function_gets_the_arguments_and_the_whole_result(folder: Path) -> None:
    call = '[[operations]]\ncall = "wallets:Wallet.statement"\nargs = [2026]\nkwargs = {note = "n"}'
    expect = ["wallets:statements_are_whole holds"]
    result = run(folder, call, hosts=1, duration="1 s", expect=expect)
    assert result.verdict == "held", result.text()


def test_only_a_function_that_examines_calls_and_accepts_them_holds(folder: Path) -> None:
    expected = {
        "misspelled": ("unknown", "nothing was examined"),
        "filters_by_result": ("unknown", "reached none of its assertions"),
        "refuses": ("broken", "returned False"),
        "bare": ("broken", "assert calls[0].result is None (bare, line"),
        "crashes": ("unknown", "AttributeError"),
        "lists": ("unknown", "must assert or return a bool"),
    }
    expect = [f"wallets:{name} holds" for name in expected]
    result = run(folder, hosts=1, duration="1 s", expect=expect)
    for (verdict, reason), (wanted, part) in zip(findings(result), expected.values(), strict=True):
        assert verdict == wanted
        assert part in reason
    assert run(folder, hosts=1, duration="1 s", expect=expect[:1]).exit_code == 3


def test_one_host_has_no_replicas_to_compare_but_keeps_its_exit_code(folder: Path) -> None:
    writes = '[[operations]]\nwrite = "eventual"'
    result = run(folder, writes, hosts=1, duration="1 s", expect=["replicas converge"])
    assert findings(result)[0][0] == "skipped"
    assert result.exit_code == 0


def test_a_hook_runs_again_after_each_restart(folder: Path) -> None:
    call = '[[operations]]\ncall = "wallets:Wallet.starts"\nkeys = 1\nrate = 4\n'
    result = run(
        folder,
        call + "[settings]\nagent_lease_s = 1.0",
        hosts=1,
        duration="8 s",
        on_start="wallets:workers",
        timeline=["at 1 s restart a", "at 3 s kill a for 100 ms"],
        expect=["calls resume within 4 s"],
    )
    assert result.verdict == "held", result.text()
    assert read_folder(result.folder).calls[-1].operation.result == 3


@pytest.mark.parametrize("hook", ["wallets:fails", "wallets:keeps_a_failing_task"])
def test_a_hook_that_fails_prevents_a_pass(folder: Path, hook: str) -> None:
    hooks, expect = ["wallets:workers", hook], ["calls never stop"]
    result = run(folder, hosts=1, duration="2 s", on_start=hooks, expect=expect)
    assert result.verdict == "unknown"
    assert "raised ValueError: no database" in result.notes[0]


def burst_of(result: RunResult) -> list[Call]:
    return [call for call in read_folder(result.folder).calls if "burst" in call.worker]


def test_a_burst_is_shared_by_the_hosts_in_service_and_is_checked(folder: Path) -> None:
    result = run(
        folder,
        duration="3 s",
        timeline=["at 0.2 s stop c", "at 1 s send a burst of 101 Wallet.deposit calls"],
        expect=["wallets:no_deposit_is_lost holds", "100% of calls take less than 2 s"],
    )
    assert result.verdict == "held", result.text()
    burst = burst_of(result)
    assert Counter(call.host for call in burst) == {"a": 50, "b": 51}
    assert [call.start for call in burst] == pytest.approx([1] * 101, abs=0.01)


def test_a_burst_that_overloads_an_agent_breaks_an_expectation(folder: Path) -> None:
    result = run(
        folder,
        DEPOSITS + 'timeout = "50 ms"',
        hosts=1,
        duration="2 s",
        timeline=["at 1 s send a burst of 1,000 calls on the leader"],
        expect=["calls never stop"],
    )
    assert result.verdict == "broken", result.text()


@pytest.mark.parametrize("fault", ["at 0.5 s pause b", "at 1.001 s kill b"])
def test_a_burst_whose_host_fails_does_not_hold_up_the_experiment(folder: Path, fault: str) -> None:
    result = run(
        folder,
        '[[operations]]\ninsert = "strong"\nrate = 4',
        duration="2 s",
        timeline=[fault, "at 1 s send a burst of 30 strong writes on b"],
        expect=["no acknowledged write is lost"],
    )
    assert result.verdict == "held", result.text()
    assert len(burst_of(result)) == 30


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"expect": ["wallets:missing holds"]}, "has no attribute 'missing'"),
        ({"expect": ["wallets:awaits holds"]}, "not with `async def`"),
        ({"on_start": "wallets"}, "must name a function of one argument"),
        ({"on_start": 3}, "on_start must be a list"),
        ({"timeline": ["at 1 s send a burst of 10001 calls"]}, "from 1 to 10000"),
        ({"timeline": ["at 1 s send a burst of 10000 calls"] * 101}, "1,000,000 calls at most"),
        ({"timeline": ["at 1 s send a burst of 5 strong writes"]}, "it has Wallet.deposit calls"),
        ({"timeline": ["at 1 s send a burst of 5 calls for 1 s"]}, "send a burst of NUMBER"),
    ],
)
def test_mistakes_are_reported_before_any_host_starts(
    folder: Path, keys: dict[str, object], message: str
) -> None:
    with pytest.raises(ExperimentError, match=message):
        load(write(folder, DEPOSITS, duration="3 s", **keys))


def test_a_restarted_host_leaves_a_relay_before_the_deploy_stops_it(folder: Path) -> None:
    """In this seed, a's first route to the restarted b leads through c, which stops next."""
    result = run(
        folder,
        DEPOSITS.replace("rate = 10", "rate = 20"),
        hosts=5,
        seed=9,
        duration="5 s",
        timeline=["at 1 s rolling restart"],
        expect=["Wallet.deposit calls never stop"],
    )
    assert result.verdict == "held", result.text()
