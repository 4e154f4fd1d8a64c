"""A refusal that replaces a timeout stays both kinds of error on every transport."""

import asyncio
import copy

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.consistency.store.writes import Writes
from quorate.core.overload_errors import IS_TIMEOUT, BreakerTimeout, MailboxTimeout, OverloadTimeout
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.operations.problems import problem
from tests.combined.overload.load import Worker, cluster_of

pytestmark = pytest.mark.slow

PLAIN = {OverloadTimeout: quorate.Overloaded, BreakerTimeout: quorate.BreakerOpen}
CODECS = {
    "envelope or step row": lambda error: error_of(codec.loads(codec.dumps(error_parts(error)))),
    "client": lambda error: unpack(pack(error, "")),
    "copy": copy.copy,
}


@pytest.mark.parametrize("kind", [*PLAIN, *PLAIN.values()])
@pytest.mark.parametrize("transport", CODECS)
def test_the_class_and_the_wait_are_kept(kind, transport):
    error = CODECS[transport](kind("busy", retry_after=0.7))
    assert (type(error), str(error), error.retry_after) == (kind, "busy", 0.7)
    assert error.outcome == "not_applied"


@pytest.mark.parametrize("kind", PLAIN)
def test_http_sees_the_plain_refusal(kind):
    error, plain = kind("busy", retry_after=0.7), PLAIN[kind]("busy", retry_after=0.7)
    parts = error_parts(error)
    del parts[3][IS_TIMEOUT]
    assert parts == error_parts(plain) and problem(error) == problem(plain)


def is_mailbox_timeout(error):
    kinds = quorate.MailboxFull, quorate.Overloaded, quorate.Timeout, OverloadTimeout
    return all(isinstance(error, kind) for kind in kinds) and error.retry_after > 0


@pytest.mark.parametrize("first", CODECS)
@pytest.mark.parametrize("second", CODECS)
def test_a_mailboxs_refusal_keeps_its_classes_over_two_hops(first, second):
    error = CODECS[second](CODECS[first](MailboxTimeout("busy", retry_after=0.7)))
    assert is_mailbox_timeout(error)
    assert (str(error), error.retry_after, error.outcome) == ("busy", 0.7, "not_applied")


def test_http_knows_the_name_of_a_mailboxs_refusal():
    error, plain = MailboxTimeout("busy", retry_after=0.7), OverloadTimeout("busy", retry_after=0.7)
    parts = error_parts(error)
    assert "quorate.core.errors.MailboxFull" in parts[3].pop("classes")
    assert parts == error_parts(plain) and problem(error) == problem(plain)


@pytest.mark.heavy_combinations
@pytest.mark.runner(run=run)
@pytest.mark.parametrize("home", ["a", "b"])
@pytest.mark.parametrize(("turn_s", "unrefused"), [(0.1, 11), (20, 1025)])
async def test_a_flooded_mailbox_raises_mailbox_full(home, turn_s, unrefused):
    """The first asks to an agent that hangs time out, so that the breaker opens."""
    async with cluster_of(2) as cluster:
        agent = await cluster.hosts["a"].agents.start(Worker, "worker", hints={"host": home})
        work = agent.options(timeout=1).work
        errors = await asyncio.gather(*(work(turn_s) for _ in range(1100)), return_exceptions=True)
        assert all(map(is_mailbox_timeout, errors[unrefused:]))
        assert turn_s < 1 or not any(map(is_mailbox_timeout, errors[: unrefused - 1]))


@pytest.mark.heavy_combinations
@pytest.mark.runner(run=run)
@pytest.mark.parametrize("home", ["a", "b"])
@pytest.mark.parametrize("earlier_calls", [0, 1100])
async def test_a_mailbox_with_a_few_messages_is_not_full(home, earlier_calls):
    async with cluster_of(2) as cluster:
        agent = await cluster.hosts["a"].agents.start(Worker, "worker", hints={"host": home})
        work = agent.options(timeout=1).work
        await asyncio.gather(*(work(0.1) for _ in range(earlier_calls)), return_exceptions=True)
        await asyncio.sleep(2)  # tidy-ok: virtual time
        calls = agent.work(0.5), agent.work(3), work(0)
        *_, error = await asyncio.gather(*calls, return_exceptions=True)
        assert isinstance(error, quorate.Timeout)
        assert not isinstance(error, quorate.MailboxFull)


@pytest.mark.runner(run=run)
async def test_requests_between_hosts_keep_the_class(monkeypatch):
    async def refuse(*_):
        raise OverloadTimeout("busy", retry_after=0.7)

    async with cluster_of(2) as cluster:
        near, far = cluster.hosts.values()
        kinds = [*PLAIN, quorate.Overloaded]
        far.runtime.group.requests.handle(
            "test", lambda _, args, reply: reply(kinds[args[0]]("busy", retry_after=0.7))
        )
        for index, kind in enumerate(kinds):
            with pytest.raises(kind) as caught:
                await near.runtime.group.requests.ask(far.id, "test", [index], 1)
            assert (caught.type, caught.value.retry_after) == (kind, 0.7)
        for host in (near, far):
            await host.store("carts", replicas=1, consistency="eventual").put("key", 1)
        await asyncio.sleep(3)  # tidy-ok: virtual time
        monkeypatch.setattr(Writes, "for_another", refuse)
        with pytest.raises(OverloadTimeout) as caught:
            for host in (near, far):  # one of them forwards
                await host.store("carts", replicas=1, consistency="eventual").put("key", 2)
        assert caught.value.retry_after == 0.7


@pytest.mark.runner(run=run)
async def test_an_agents_open_breaker_raises_a_timeout():
    async with cluster_of(1) as cluster:
        agent = await cluster.hosts["a"].agents.start(Worker, "worker")
        calls = []
        for _ in range(20):
            calls.append(agent.options(timeout=0.25).ask.work(20).future)
            await asyncio.sleep(0.1)  # tidy-ok: virtual time
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(error, TimeoutError) for error in errors)
        assert any(isinstance(error, quorate.BreakerOpen) for error in errors)
