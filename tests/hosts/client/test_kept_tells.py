"""A client keeps a plain tell until it has ended, and makes a dead letter of one that is lost."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
import quorate.sync
from quorate.hosts.agents.messaging.tell_queues import PendingTell
from quorate.hosts.agents.model.durable_message import RETRY
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client import dial, passed_tells
from quorate.hosts.server.rpc.connection import CALLS
from tests.hosts.client.cluster_support import PATIENT, Line, hosts, scenario, signs, until

pytestmark = pytest.mark.processes

started = []


class Events(quorate.Agent):
    turn_timeout_s = 120

    async def record(self, number):
        started.append(number)
        if number == "slow":
            await signs["go on"].wait()
        elif number == "slower":
            await signs["end"].wait()

    async def ping(self):
        return None

    async def colour(self):
        return self.args["colour"]


@asynccontextmanager
async def events_on_last(count, **settings):
    started.clear()
    async with hosts(count, **settings) as cluster:
        await list(cluster.hosts.values())[-1].agents.start(Events, "events")
        yield cluster


async def tell_backlog(client):
    """Send one tell that is handled, one that keeps running, and three that wait."""
    events = client.agents.get("events")
    for number in ("handled", "slow", 0, 1, 2):
        events.tell.record(number)
    await until(lambda: "slow" in started and len(client.agents._calls._telling) == 0)
    return events


def kept_count(client):
    connection = client.agents._calls._link.connection
    return connection and len(connection.tells)


@pytest.mark.parametrize("count", [1, 3])
@scenario
async def test_the_unfinished_tells_of_a_lost_connection_become_dead_letters(count):
    async with (
        events_on_last(count) as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        events = await tell_backlog(client)
        await until(lambda: kept_count(client) == 4)
        await line.drop_connections()
        await until(lambda: len(cluster.hosts["a"].agents.dead_letters()) == 4)
        letters = await client.agents.dead_letters()
        assert [letter.args[0] for letter in letters] == ["slow", 0, 1, 2]
        assert all(letter.why.startswith("the outcome is unknown") for letter in letters)
        signs["go on"].set()
        await events.ping()
        assert started == ["handled", "slow", 0, 1, 2], "only a retry may repeat a tell"
        await letters[-1].retry()
        await until(lambda: started.count(2) == 2 and not client.agents._calls._tell_bytes)


@pytest.mark.parametrize("ends_in_time", [False, True])
@scenario
async def test_a_graceful_stop_of_the_clients_host_makes_no_dead_letter(ends_in_time):
    async with events_on_last(3) as cluster:
        address = cluster.hosts["a"].admin_address
        async with quorate.connect(address, **PATIENT) as client:
            events = await tell_backlog(client)
            stopping = asyncio.create_task(cluster.stop_host("a"))
            await until(lambda: client.statistics()["host"] not in ("a", None))
            if not ends_in_time:
                await stopping
            signs["go on"].set()
            await stopping
            await events.ping()
            await until(lambda: not client.agents._calls._tell_bytes)
            assert started == ["handled", "slow", 0, 1, 2]
            assert await client.agents.dead_letters() == []


@pytest.mark.parametrize("fate", ["dies", "moves"])
@pytest.mark.heavy_if(lambda fate: fate == "moves")
@scenario
async def test_a_client_follows_the_tells_that_its_stopped_host_has_passed_on(fate):
    async with events_on_last(5, drain_timeout_s=60) as cluster:
        cluster.hosts["d"].agents.register(Events)
        await cluster.hosts["d"].agents.ready(60)
        async with quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client:
            await tell_backlog(client)
            await cluster.stop_host("a")
            assert client.agents._calls._tell_bytes, "the client has forgotten its tells"
            if fate == "dies":
                with pytest.MonkeyPatch.context() as patch:
                    patch.setattr(passed_tells, "MISSING_S", 0.3)
                    await cluster.kill("e")
                    await until(lambda: not client.agents._calls._tell_bytes)
            else:
                moving = asyncio.create_task(cluster.hosts["e"].agents.move("events", "d"))
                await asyncio.wait([moving], timeout=0.5)
                signs["go on"].set()
                await moving
                await until(lambda: not client.agents._calls._tell_bytes)
            letters = [letter.args[0] for letter in await client.agents.dead_letters()]
            assert letters == (["slow", 0, 1, 2] if fate == "dies" else [])
            assert started[2:] == ([] if fate == "dies" else [0, 1, 2])


@pytest.mark.parametrize("waits_in", ["router", "mailbox"])
@scenario
async def test_the_tells_that_a_stopping_host_takes_with_it_become_dead_letters(waits_in):
    async with events_on_last(3, client_grace_s=0.5, drain_timeout_s=1) as cluster:
        gateway = "a" if waits_in == "router" else "c"
        async with quorate.connect(cluster.hosts[gateway].admin_address, **PATIENT) as client:
            await client.agents.get("events").ping()
            if waits_in == "router":
                await cluster.stop_host("c")
            for number in ("slow", 0, 1, 2):
                client.agents.get("events").tell.record(number)
            await until(lambda: kept_count(client) == 4)
            await cluster.stop_host(gateway)
            await cluster.restart("c")
            await until(lambda: not client.agents._calls._tell_bytes)
            letters = await client.agents.dead_letters()
            assert [letter.args[0] for letter in letters] == ["slow", 0, 1, 2]
            cluster.hosts["c"].agents.register(Events)
            await letters[-1].retry()
            await until(lambda: 2 in started)


@pytest.mark.parametrize("can_move", [False, True])
@scenario
async def test_a_turn_that_outlasts_the_clients_grace_period_makes_no_dead_letter(can_move):
    async with events_on_last(3, client_grace_s=0.5, drain_timeout_s=60) as cluster:
        if can_move:
            cluster.hosts["b"].agents.register(Events)
            await cluster.hosts["b"].agents.ready(60)
        address = cluster.hosts["c"].admin_address
        async with quorate.connect(address, **PATIENT | {"silence": 2}) as client:
            events = await tell_backlog(client)
            events.tell.record("slower")
            await until(lambda: kept_count(client) == 5)
            stopping = asyncio.create_task(cluster.stop_host("c"))
            await asyncio.wait([stopping], timeout=3)
            signs["go on"].set()
            await until(lambda: "slower" in started)
            if can_move:
                await stopping
            signs["end"].set()
            await stopping
            await until(lambda: not client.agents._calls._tell_bytes)
            assert started == ["handled", "slow", 0, 1, 2, "slower"]
            assert await client.agents.dead_letters() == []


@pytest.mark.parametrize("options", [{}, {"request_id": "kept by the host"}])
@scenario
async def test_the_retry_of_a_first_tell_starts_its_agent(options):
    async with (
        events_on_last(1) as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        events = client.agents.get(Events, "new", args={"colour": "red"})
        letter = await lose_tell(client, line, events.options(**options).tell.record)
        await letter.retry()
        async with asyncio.timeout(25):
            await until(lambda: started)
        assert await client.agents.get("new").colour() == "red"


async def lose_tell(client, line, tell):
    """Break the connection while a tell is on its way, and return its dead letter."""
    line.there.clear()
    tell("lost")
    await until(lambda: client.agents._calls._link._sent_on)
    await line.drop_connections()
    line.there.set()
    await until(lambda: not client.agents._calls._tell_bytes)
    (letter,) = await client.agents.dead_letters()
    return letter


@pytest.mark.parametrize("is_old_host", [False, True])
@scenario
async def test_the_retry_of_a_tell_keeps_its_priority(is_old_host):
    with pytest.MonkeyPatch.context() as patch:
        if is_old_host:
            patch.delitem(CALLS, "agents.keep_dead_tell")
        async with (
            events_on_last(1) as cluster,
            Line(cluster.hosts["a"]) as line,
            quorate.connect(line.address, **PATIENT) as client,
        ):
            urgent = client.agents.get("events").options(priority="high")
            letter = await lose_tell(client, line, urgent.tell.record)
            assert letter.sender == "client"
            await tell_backlog(client)
            await letter.retry()
            await until(lambda: len(cluster.hosts["a"].runtime.agents.live["events"].queue) == 4)
            signs["go on"].set()
            await until(lambda: len(started) == 6)
            assert started[2:] == ([0, 1, 2, "lost"] if is_old_host else ["lost", 0, 1, 2])


@scenario
async def test_a_refused_dead_letter_is_not_taken_for_a_host_of_the_previous_release():
    async with (
        events_on_last(1) as cluster,
        quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client,
    ):
        tell = PendingTell("", "events", "record", encode_call((), {}, ""), {"priority": 7}, RETRY)
        with pytest.raises(quorate.UsageError, match="priority"):
            await client.agents._calls._send_dead("1" * 30, tell, "lost")
        assert not await client.agents.dead_letters()


class FewEvents(Events):
    mailbox_messages_max = 2


@pytest.mark.parametrize("count", [1, 3])
@scenario
async def test_a_tell_that_a_full_mailbox_refuses_can_be_retried(count):
    async with (
        events_on_last(count) as cluster,
        quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client,
    ):
        await list(cluster.hosts.values())[-1].agents.start(FewEvents, "few")
        events = client.agents.get("few")
        events.tell.record("slow")
        await until(lambda: started)
        for number in range(3):
            events.tell.record(number)
        await until(cluster.hosts["a"].agents.dead_letters)
        signs["go on"].set()
        await until(lambda: not client.agents._calls._tell_bytes)
        (letter,) = await client.agents.dead_letters()
        await letter.retry()
        await until(lambda: started == ["slow", 0, 1, 2])


@scenario
async def test_closing_a_client_does_not_wait_for_the_methods_of_its_tells():
    async with events_on_last(1) as cluster:
        host = cluster.hosts["a"]
        async with quorate.connect(host.admin_address, **PATIENT) as client:
            await tell_backlog(client)
        signs["go on"].set()
        await until(lambda: len(started) == 5)
        assert not host.agents.dead_letters()


@scenario
async def test_a_client_of_the_previous_release_gets_no_report(monkeypatch):
    monkeypatch.setattr(dial, "VERSION", "0.5.0")
    reports = []
    monkeypatch.setattr(dial.Connection, "end_tells", lambda _, ids, *__: reports.extend(ids))
    async with (
        events_on_last(1) as cluster,
        quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client,
    ):
        signs["go on"].set()
        events = await tell_backlog(client)
        await events.ping()
        await events.ping()
        assert not reports and not client.agents._calls._tell_bytes


@scenario
async def test_the_sync_api_keeps_its_tells_too():
    def tell_and_wait(address):
        with quorate.sync.connect(address, **PATIENT) as client:
            client.agents.get("events").tell.record("slow")
            while not (letters := client.agents.dead_letters()):
                pass
            return [letter.args for letter in letters]

    async with events_on_last(1) as cluster, Line(cluster.hosts["a"]) as line:
        letters = asyncio.create_task(asyncio.to_thread(tell_and_wait, line.address))
        await until(lambda: started)
        await line.drop_connections()
        assert await letters == [("slow",)]
        signs["go on"].set()
