"""Work that kills or freezes its host is marked as failed, and other work on that host is not."""

import asyncio

import pytest

import quorate
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.agents.activation import crashes
from quorate.hosts.agents.activation.crashes import Guard
from quorate.hosts.agents.model.crashes import CRASHES, CrashRecord, read_record
from tests.chaos.virtual.poison import RUNS, Farm, Worker, real_wait, work

pytestmark = pytest.mark.slow

KINDS = (*RUNS, "message", "handler", "reminder", "start")
GIVEN_UP = "its host crashed or froze"


def failure_of(farm, piece):
    """Return the reason why the piece of work was marked as failed, or an empty string."""
    kind = piece.partition(":")[0]
    if kind in RUNS:
        run = farm.run(piece)
        return run.describe()["error"] if run.status == "failed" else ""
    if kind == "start":
        return GIVEN_UP if farm.machine.host.runtime.group.machine.agent(piece) is None else ""
    return next((letter.why for letter in farm.dead_letters() if letter.target == piece), "")


def is_given_up(farm, piece):
    return GIVEN_UP in failure_of(farm, piece)


def poison_among_innocents(farm, poison, innocents, innocent_s=1.0):
    """Run the pieces of work together, and check that exactly the poison is marked as failed."""
    farm.takes_s.update(dict.fromkeys(innocents, innocent_s))
    farm.submit(*innocents, *poison)
    assert farm.until(lambda: all(farm.crashed[one] and is_given_up(farm, one) for one in poison))
    assert farm.until(lambda: all(farm.done[one] for one in innocents), innocent_s + 20)
    farm.world.go(1)
    assert not [one for one in innocents if is_given_up(farm, one)]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    ("kind", "hosts"),
    [*((kind, 1) for kind in KINDS), *zip(KINDS, (3, 5, 3, 3, 3, 5, 3, 3), strict=True)],
)
def test_poison_is_given_up_and_innocent_work_is_not(kind, hosts):
    poison = f"{kind}:poison"
    with Farm(hosts, [poison]) as farm:
        poison_among_innocents(farm, [poison], [f"{other}:innocent" for other in KINDS])
        assert 5 <= farm.crashed[poison] <= 7
        if kind in ("step", "method", "body"):
            assert farm.done[f"released {poison}"] == 1
        assert not farm.records()


@pytest.mark.parametrize("kind", KINDS)
def test_work_that_freezes_its_host_is_given_up(kind):
    poison = f"{kind}:poison"
    with Farm(3, [poison], freezes=True) as farm:
        farm.takes_s[poison] = 7.0  # the host that froze last is back by then
        farm.submit(poison)
        assert farm.until(lambda: farm.crashed[poison] and is_given_up(farm, poison))
        assert farm.crashed[poison] == 5


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("crashes_max", [3, 8])
@pytest.mark.parametrize("kind", ["step", "message"])
def test_the_limit_is_an_option_of_the_class(kind, crashes_max):
    cls, poison = type("Limited", (Worker,), {"crashes_max": crashes_max}), f"{kind}:poison"
    with Farm(1, [poison], cls=cls) as farm:
        poison_among_innocents(farm, [poison], [])
        assert farm.crashed[poison] == crashes_max


@pytest.mark.parametrize("value", [2, 4.5, None, True])
def test_a_bad_limit_is_refused(value):
    cls = type("Limited", (Worker,), {"crashes_max": value})
    with Farm(1) as farm, pytest.raises(quorate.UsageError, match="crashes_max must be an integer"):
        farm.machine.host.agents.register(cls)


@pytest.mark.parametrize("kind", ["step", "body", "message"])
def test_given_up_work_can_be_retried(kind):
    poison = f"{kind}:poison"
    with Farm(1, [poison]) as farm:
        poison_among_innocents(farm, [poison], [])
        farm.poison.clear()
        again = farm.run(poison) if kind in RUNS else farm.dead_letters()[0]
        farm.call(lambda host: again.retry())
        assert farm.until(lambda: farm.done[poison] == 1, 5)


def test_a_periodic_reminder_that_is_given_up_is_cancelled():
    with Farm(1, ["periodic:poison"]) as farm:
        poison_among_innocents(farm, ["periodic:poison"], [])
        farm.world.go(12)
        assert farm.crashed["periodic:poison"] == 5


def test_a_message_that_its_sender_keeps_is_given_up():
    with Farm(3, ["held:poison"]) as farm:
        sender = farm.world.machines["a"]
        farm.call(lambda host: host.agents.drain(), sender)
        farm.world.go(0.5)
        farm.call(lambda host: farm.start_piece(host, "held:poison"), sender)
        assert farm.until(sender.host.agents.dead_letters)
        assert GIVEN_UP in sender.host.agents.dead_letters()[0].why
        assert farm.crashed["held:poison"] == 5


def test_an_agent_whose_on_activate_kills_its_host_is_marked_as_failed():
    class Eager(Worker):
        eager = True

        async def on_activate(self):
            await work(self.name)

    with Farm(1, cls=Eager) as farm:
        farm.call(lambda host: host.agents.start(Eager, "eager"))
        farm.poison.add("eager")
        farm.kill(farm.machine)
        assert farm.until(
            lambda: farm.machine.host.runtime.group.machine.agent("eager").status == "failed"
        )
        farm.world.go(5)
        assert farm.crashed["eager"] == 4  # the first crash was an ordinary one


def slow_poison_among_long_steps():
    with Farm(1, ["step:poison"]) as farm:
        farm.takes_s["step:poison"] = 3.0
        poison_among_innocents(farm, ["step:poison"], ["step:long", "step:longer"], 30)


def test_slow_poison_is_distinguished_from_long_healthy_steps():
    slow_poison_among_long_steps()


class Polling(Worker):
    @quorate.durable
    async def job(self, piece):
        await quorate.step("work", poll, piece, retry=2)


async def poll(piece):
    await work(piece)
    if piece.startswith(("step:polling", "step:postponed")):
        raise quorate.BreakerOpen("not yet", retry_after=2 if piece == "step:polling" else 60)


def slow_poison_beside_short_attempts():
    with Farm(1, ["step:poison"], cls=Polling) as farm:
        farm.takes_s["step:poison"] = 4.5
        farm.submit("step:polling")
        poison_among_innocents(farm, ["step:poison"], [])
        assert farm.crashed["step:poison"] == 5
        assert not is_given_up(farm, "step:polling")


def test_short_attempts_of_a_neighbour_do_not_shield_poison():
    slow_poison_beside_short_attempts()


@pytest.mark.parametrize(("tag", "leases"), [("finishing", []), ("postponed", [0, 0])])
def test_an_attempt_that_ends_while_it_is_marked_as_alone_leaves_no_start(monkeypatch, tag, leases):
    pieces, commit, delayed = [f"step:{tag}1", f"step:{tag}2"], Bindings.commit, []

    async def slow_commit(bindings, name, epoch, writes=(), *args, **kwargs):
        if farm.done.total() == 1 and writes and writes[0][0] == CRASHES:
            delayed.append(writes)
            await real_wait(3.0)  # the second step began 2 s after the first, so it ends meanwhile
        return await commit(bindings, name, epoch, writes, *args, **kwargs)

    with Farm(1, cls=Polling) as farm:
        farm.takes_s.update(dict.fromkeys(pieces, 3.0))
        farm.submit(*pieces)
        for starts in (2, 4):
            assert farm.until(lambda n=starts: farm.started.total() == n, 10)
            farm.world.go(0.2)
            farm.kill(farm.machine)
        monkeypatch.setattr(Bindings, "commit", slow_commit)
        assert farm.until(lambda: farm.done.total() == 2, 20)
        farm.world.go(2)
        assert len(delayed) == 1
        assert [read_record(row.value).lease for row in farm.records()] == leases


def test_several_kinds_of_poison_on_one_host_are_all_given_up():
    poison = ["step:poison", "message:poison", "body:poison"]
    with Farm(1, poison) as farm:
        poison_among_innocents(farm, poison, ["step:long", "message:long"], 10)


def one_poison_after_another():
    poison = [f"step:poison{number}" for number in range(4)]
    with Farm(1, poison) as farm:
        farm.takes_s["step:long"] = 20
        farm.submit("step:long")
        for one in poison:
            poison_among_innocents(farm, [one], [])
        assert farm.until(lambda: farm.run("step:long").status == "done", 45)


def test_a_long_step_outlives_one_poison_after_another():
    one_poison_after_another()


def test_a_poison_step_is_found_while_its_body_waits_for_real_io():
    class Busy(Worker):
        @quorate.durable
        async def job(self, piece):
            await asyncio.gather(real_wait(1000), quorate.step("work", work, piece))

    with Farm(1, ["step:poison"], cls=Busy) as farm:
        poison_among_innocents(farm, ["step:poison"], [])
        assert farm.crashed["step:poison"] == 5


def test_isolated_work_may_wait_for_other_suspect_work():
    class Asking(Worker):
        @quorate.durable
        async def job(self, piece):
            await quorate.step("ask", ask, self.agents.get("message:other"), piece)

    async def ask(other, piece):
        await other.handle("answer")
        while not Farm.current.done["message:other"]:
            await real_wait(0.1)
        await work(piece)

    with Farm(1, cls=Asking) as farm:
        farm.takes_s["message:other"] = 1.0
        farm.submit("message:other", "step:asking")
        for starts in (1, 2):
            assert farm.until(lambda n=starts: farm.started["message:other"] == n, 10)
            farm.world.go(0.2)
            farm.kill(farm.machine)
        assert farm.until(lambda: farm.run("step:asking").status == "done", 10)


def test_a_step_with_one_attempt_survives_ordinary_crashes():
    with Farm(3) as farm:
        farm.takes_s["step:long"] = 10
        farm.submit("step:long")
        for starts in range(1, 5):
            assert farm.until(lambda n=starts: farm.started["step:long"] == n, 10)
            farm.kill(farm.machine_of("step:long"))
        assert farm.until(lambda: farm.run("step:long").status == "done", 20)


def orderly_restarts():
    with Farm(1, drain_timeout_s=1) as farm:
        farm.takes_s["step:long"] = 10
        farm.submit("step:long")
        for starts in range(1, 8):
            assert farm.until(lambda n=starts: farm.started["step:long"] == n, 10)
            machine = farm.machine
            farm.call(lambda host: host.stop())
            farm.kill(machine)
        assert farm.until(lambda: farm.run("step:long").status == "done", 20)


def test_orderly_stops_do_not_count():
    orderly_restarts()


def test_moves_do_not_count_and_ordinary_work_writes_no_record(monkeypatch):
    starts, start = [], Guard.start
    monkeypatch.setattr(
        Guard, "start", lambda guard, **how: starts.append(guard) or start(guard, **how)
    )

    def move():
        here = farm.machine_of("step:long").id
        farm.call(lambda host: host.agents.move("step:long", "a" if here != "a" else "b"))
        farm.world.go(1)

    with Farm(3, drain_timeout_s=1) as farm:
        farm.takes_s["step:long"] = 10
        farm.submit("step:long", *(f"{kind}:quick" for kind in KINDS))
        move()
        assert not starts
        farm.kill(farm.machine_of("step:long"))
        farm.world.go(5)
        for _ in range(7):
            move()
        assert farm.until(lambda: farm.run("step:long").status == "done", 20)


def test_the_records_of_an_agent_that_died_are_deleted(monkeypatch):
    monkeypatch.setattr(crashes, "COLLECT_EVERY_S", 1.0)
    with Farm(1) as farm:
        farm.takes_s["step:long"] = 60
        farm.submit("step:long")
        farm.kill(farm.machine)
        assert farm.until(lambda: farm.started["step:long"] == 2)
        assert farm.records()
        farm.call(lambda host: host.agents.stop("step:long"))
        assert farm.until(lambda: not farm.records(), 10)


async def nothing(*args, **kwargs):
    pass


def blames_everything(record):
    return record._replace(crashes=record.crashes + 1, isolated=record.isolated + 1, lease=0)


@pytest.mark.parametrize(
    ("owner", "name", "bug", "scenario"),
    [
        (Guard, "start", nothing, slow_poison_among_long_steps),
        (Guard, "admit", nothing, slow_poison_among_long_steps),
        (CrashRecord, "after_crash", blames_everything, slow_poison_among_long_steps),
        (CrashRecord, "excused", lambda record, limit: record, one_poison_after_another),
        (Guard, "pause", lambda guard: None, orderly_restarts),
        (Guard, "mark_alone", nothing, slow_poison_beside_short_attempts),
    ],
    ids=[
        "no-record",
        "no-isolation",
        "blames-everything",
        "no-excuse",
        "stop-counts",
        "stays-shared",
    ],
)
def test_an_injected_bug_is_noticed(monkeypatch, owner, name, bug, scenario):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        scenario()
