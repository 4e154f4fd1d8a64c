"""A dead letter stays until it is retried or discarded, and every host can do both."""

import asyncio
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine import commands, ops
from quorate.core.values import codec
from quorate.hosts.agents.messaging import dead_letter_writer, kept_tells
from quorate.hosts.agents.messaging.dead_letter_writer import DeadLetterWriter
from quorate.hosts.agents.model import durable_message
from quorate.hosts.operations import agents as http
from quorate.hosts.server.rpc import agents as rpc
from tests.async_tests import run_test
from tests.hosts.agents.test_many_dead_letters import is_refused
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

TEXT = "x" * 1000
JAMS = []
ONCE = {"delivery": "exactly_once", "retry": 1}
LETTERS = "quorate.hosts.agents.messaging.dead_letters"
WRITER = "quorate.hosts.agents.messaging.dead_letter_writer"
STORED = "quorate.hosts.agents.reminders.stored_dead_letters"


class Printer(quorate.Agent):
    async def jam(self, text):
        JAMS.append(text)
        raise OSError(text)

    async def relay(self, text):
        self.agents.get("printer").options(**ONCE).tell.jam(text)


class Clerk(Printer):
    async def note(self):
        await self.state.update("notes", lambda count: count + 1, default=0)

    async def notes(self):
        return await self.state.get("notes", default=0)

    @quorate.durable
    async def report(self, options):
        self.agents.get("clerk").options(**options).tell.note()


SENDS = {
    "stored": lambda agents: agents.get("clerk").relay(TEXT),
    "guaranteed": lambda agents: agents.get("printer").options(**ONCE).tell.jam(TEXT),
    "plain": lambda agents: agents.get("printer").tell.jam(TEXT),
}


async def send(host, kind):
    """Send a tell that fails. Return whether it was accepted."""
    try:
        if asked := SENDS[kind](host.agents):
            await asked
    except quorate.Overloaded:
        return False
    await pause(1)
    return True


async def start(cluster):
    await cluster.hosts["a"].agents.start(Printer, "printer")
    await cluster.hosts["a"].agents.start(Clerk, "clerk")


async def listed(host):
    return await http._dead_letters(SimpleNamespace(host=host), None)


async def problems(host):
    return [problem.kind for problem in (await host.health()).problems]


@pytest.mark.parametrize("kind", SENDS)
async def test_a_full_class_refuses_tells_and_loses_no_letter(monkeypatch, kind):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 6000)
    async with VirtualCluster.local(3, **FAST) as cluster:
        await start(cluster)
        away = (await cluster.hosts["a"].agents.whereis("printer")).host
        host = next(host for host in cluster.hosts.values() if host.id != away)
        accepted = sum([await send(host, kind) for _ in range(12)])
        letters = (await listed(host))["dead_letters"]
        assert 2 < accepted < 12 and len(letters) == accepted
        assert await problems(host) == ["dead_letters_full"]
        assert not is_refused(host.agents.get("clerk").tell.relay, "another class")
        await pause(1)
        for letter in (await listed(host))["dead_letters"]:
            await rpc.discard_dead(SimpleNamespace(host=host), letter["id"])
        await pause(6)  # the other hosts measure the stored letters again
        assert not (await listed(host))["dead_letters"] and not await problems(host)
        assert await send(host, kind)


@pytest.mark.parametrize("options", [{}, {"delivery": "exactly_once"}], ids=str)
async def test_the_tell_of_a_run_reaches_a_class_that_was_full(monkeypatch, options):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 3000)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        clerk = await host.agents.start(Clerk, "clerk")
        with pytest.raises(quorate.Overloaded):
            for _ in range(20):
                clerk.tell.jam(TEXT)
                await pause(1)
        run = await host.runs.start(host.agents.get(Clerk, "boss").report(options))
        await pause(5)
        for letter in host.agents.dead_letters():
            await letter.discard()
        await run
        await pause(5)
        assert await clerk.notes() == 1


async def test_letters_to_a_missing_agent_do_not_keep_a_tell_from_starting_another(monkeypatch):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 3000)
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        with pytest.raises(quorate.Overloaded, match="agents that do not exist"):
            for _ in range(60):
                agents.get("gone").tell.jam(TEXT)
                await pause(1)
        agents.get(Clerk, "new").tell.note()
        assert await agents.get(Clerk, "new").notes() == 1


async def test_only_tells_that_were_sent_at_most_once_are_pushed_out():
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        cluster.hosts["a"].runtime.agents.parts.dead_letters._lost_max = 2
        await start(cluster)
        for delivery in ({}, {"delivery": "at_most_once"}):
            for _ in range(5):
                agents.get("printer").options(**delivery).tell.jam("")
        await pause(1)
        assert len(agents.dead_letters()) == 5 + 2


async def test_any_host_lists_and_retries_the_letters_of_another():
    async with VirtualCluster.local(3, **FAST) as cluster:
        await start(cluster)
        await send(cluster.hosts["b"], "guaranteed")
        call = SimpleNamespace(host=cluster.hosts["c"], left_s=5)
        rows = await rpc.dead_letters(call, "printer")
        assert len(rows) == 1 and TEXT.encode() in rows[0][-1]
        await rpc.retry_dead(call, rows[0][-2])
        await pause(1)
        (again,) = (await listed(call.host))["dead_letters"]
        assert again["id"] != rows[0][-2]


@pytest.mark.parametrize(("kind", "ending"), [("plain", "stop"), ("guaranteed", "kill")])
async def test_letters_outlast_their_host_with_their_ids(monkeypatch, kind, ending):
    monkeypatch.setattr(dead_letter_writer, "PAUSE_S", 0.5)
    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["b"]
        await host.agents.start(Printer, "printer", hints={"host": "b"})
        before = host.runtime.group.applied_index
        for _ in range(100):
            SENDS[kind](host.agents)
        await pause(0.1 if ending == "stop" else 3)
        letters = [(one.handle, one.id, one.sender, one.args) for one in host.agents.dead_letters()]
        assert len(letters) == 100 and host.runtime.group.applied_index - before < 20
        await (cluster.stop_host("b") if ending == "stop" else host.kill())
        await pause(1)
        stored = cluster.hosts["c"].agents.dead_letters()
        assert [(one.handle, one.id, one.sender, one.args) for one in stored] == letters


@pytest.mark.parametrize(
    ("line", "fields", "shown"),
    [
        ("1f", {"sender": "clerk"}, "clerk"),
        ("1f", {"origin": "host b"}, "host b"),
        ("hostile", {}, ""),
        ("client", {}, "client"),  # as 0.5.0 stored it
    ],
)
def test_a_stored_letter_has_recorded_its_sender(line, fields, shown):
    message = durable_message.DurableMessage(0, "a", "", 0, "jam", b"")._replace(**fields)
    stored = durable_message.read_message(codec.dumps([0, message.encode()]))
    assert durable_message.sender_of(f"printer*{line}*0", stored) == shown


async def test_a_batch_that_is_repeated_brings_back_no_discarded_letter(monkeypatch):
    propose = DeadLetterWriter._propose

    async def lose_the_answer(*args):
        monkeypatch.setattr(DeadLetterWriter, "_propose", propose)
        await propose(*args)
        (letter,) = host.agents.dead_letters()
        await letter.discard()
        raise quorate.OutcomeUnknown("no answer")

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await start(cluster)
        monkeypatch.setattr(DeadLetterWriter, "_propose", lose_the_answer)
        await send(host, "plain")
        assert host.runtime.agents.parts.dead_letters.writer.stored_total == 1
        assert not host.agents.dead_letters()


@pytest.mark.parametrize("refuser", ["host", "state machine"])
async def test_a_letter_that_is_refused_is_reported_and_costs_no_other(monkeypatch, refuser):
    def spoil(uploads, txn):
        if b"spoiled" not in codec.dumps(txn):
            return txn
        if refuser == "host":
            raise quorate.LimitExceeded("it is too large")
        return commands.txn([], [commands.put("key", b"", lease=12345)])

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        letters = host.runtime.agents.parts.dead_letters
        await start(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(commands, "with_uploads", spoil)
            for text in ("one", "two", "spoiled", "three"):
                host.agents.get("printer").options(**ONCE).tell.jam(text)
            await pause(1)
            assert (letters.unstored_count, len(host.agents.dead_letters())) == (1, 4)
            await pause(2 * dead_letter_writer.REFUSED_PAUSE_S)
            assert "dead letter" in str((await host.health()).problems)
        await pause(2 * dead_letter_writer.REFUSED_PAUSE_S)
        assert (letters.unstored_count, len(host.agents.dead_letters())) == (0, 4)
        assert not await problems(host)


@pytest.mark.parametrize("is_named", [True, False])
async def test_a_large_letter_that_was_listed_before_it_was_stored_is_retried(is_named):
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        printer = await (agents.start(Printer, "printer") if is_named else agents.spawn(Printer))
        printer.options(**ONCE).tell.jam(TEXT * 200)
        while not agents.dead_letters():
            await pause(0.02)
        (letter,) = agents.dead_letters()
        await pause(1)
        assert agents.dead_letters()[0].args == (TEXT * 200,)
        await letter.retry()
        await pause(1)
        (again,) = agents.dead_letters()
        assert again.handle != letter.handle and TEXT in again.why


@pytest.mark.parametrize(
    ("fault", "sends"),
    [("two operators", 1), ("refused", 0), ("no answer", 1), ("outage", 1), ("overloaded", 0)],
)
async def test_the_letter_of_an_unnamed_agent_is_sent_once_or_stays(monkeypatch, fault, sends):
    async def fail_once(command, *args):
        if command[0] not in (ops.TXN, ops.ONCE) or not faults:
            return await propose(command, *args)
        faults.pop()
        if fault == "refused":
            raise quorate.NoQuorum("no majority")
        await propose(command, *args)
        await pause(host.runtime.group.timeout_s + 2 if fault == "outage" else 0)
        raise quorate.OutcomeUnknown("no answer")

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        (await host.agents.spawn(Printer)).options(**ONCE).tell.jam(TEXT)
        await pause(1)
        (letter,) = host.agents.dead_letters()
        faults = [fault] if fault in ("refused", "no answer", "outage") else []
        propose = host.runtime.group.propose
        monkeypatch.setattr(host.runtime.group, "propose", fail_once)
        if fault == "overloaded":
            monkeypatch.setattr(kept_tells, "SENT_TELLS_BYTES_MAX", 0)
        JAMS.clear()
        retries = [letter.retry() for _ in range(2 if fault == "two operators" else 1)]
        errors = await asyncio.gather(*retries, return_exceptions=True)
        await pause(5)
        assert len(JAMS) == sends
        assert [type(error) for error in errors if error] == {
            "two operators": [quorate.Refused],
            "refused": [quorate.NoQuorum],
            "no answer": [],
            "outage": [quorate.OutcomeUnknown],
            "overloaded": [quorate.Overloaded],
        }[fault]
        (left,) = host.agents.dead_letters()  # the tell fails again if it is sent
        assert left.args == (() if sends else (TEXT,))


@pytest.mark.parametrize("kind", [*SENDS, "job"])
async def test_health_reports_a_dead_letter_once_it_is_old(monkeypatch, kind):
    for module in ("api.health", "node.health.blocked_work"):
        monkeypatch.setattr(f"quorate.hosts.{module}.OLD_S", 10)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await start(cluster)
        if kind == "job":
            job = await host.queue("q", retry=1).put(0, delay=12)
            await (await anext(host.queue("q").take())).fail("no paper")
            discard = job.cancel
        else:
            await send(host, kind)
            discard = host.agents.dead_letters()[0].discard
        assert not await problems(host)
        await pause(12)
        assert await problems(host) == ["old_dead_letters"]
        await discard()
        assert not await problems(host) and not host.agents.dead_letters()


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (f"{LETTERS}.DeadLetters.check_room", lambda *_, **__: None),
            test_a_full_class_refuses_tells_and_loses_no_letter,
            {"kind": "stored"},
        ),
        (
            (f"{STORED}.StoredDeadLetters.oldest_s", lambda _: 0),
            test_health_reports_a_dead_letter_once_it_is_old,
            {"kind": "plain"},
        ),
        (
            ("quorate.hosts.node.engine.shutdown.LETTERS_S", 0),
            test_letters_outlast_their_host_with_their_ids,
            {"kind": "plain", "ending": "stop"},
        ),
        (
            ("quorate.core.group.idempotency.IdempotentProposer.name", lambda *_: None),
            test_a_batch_that_is_repeated_brings_back_no_discarded_letter,
            {},
        ),
        (
            (f"{WRITER}.raise_for", lambda result, _: result),
            test_a_letter_that_is_refused_is_reported_and_costs_no_other,
            {"refuser": "state machine"},
        ),
        (
            (
                f"{STORED}.same_version",
                lambda row, ns: commands.compare("none", "exists", "=", False, ns),
            ),
            test_the_letter_of_an_unnamed_agent_is_sent_once_or_stays,
            {"fault": "two operators", "sends": 1},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, monkeypatch=monkeypatch, **arguments)
