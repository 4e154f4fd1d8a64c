"""A client's guaranteed tells follow the retry policy, and end as dead letters of the cluster."""

import asyncio

import aiohttp
import pytest

import quorate
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, RESENT
from quorate.hosts.agents.reminders.stored_dead_letters import StoredDeadLetters
from quorate.hosts.cli.main import _command
from quorate.hosts.cli.parser import build
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario, until

pytestmark = pytest.mark.processes

RETRY = quorate.Retry(2, delay=0.01)


class Mailer(quorate.Agent):
    calls: list[str]
    is_broken = True

    async def send(self, what: str) -> None:
        Mailer.calls.append(what[:5])
        if what == "slow":
            await asyncio.sleep(2)  # tidy-ok: longer than the timeout and the client's grace
        elif what != "next" and Mailer.is_broken:
            raise quorate.Overloaded("the printer is busy")


@pytest.fixture(autouse=True)
def fresh(monkeypatch):
    monkeypatch.setattr(Mailer, "calls", [], raising=False)
    monkeypatch.setattr(Mailer, "is_broken", True)


@pytest.mark.parametrize(
    ("options", "what", "via"),
    [
        ({"delivery": "at_least_once"}, "first", "command"),
        ({"delivery": "exactly_once"}, "first", "http"),
        ({"delivery": "exactly_once", "request_id": "mine"}, "first", "client"),
        ({"delivery": "at_least_once"}, "first" * 300_000, "client"),
    ],
    ids=["command", "http", "own id", "large"],
)
@scenario
async def test_a_failing_tell_is_kept_and_can_be_retried(options, what, via):
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        host = cluster.hosts["a"]
        await host.agents.start(Mailer, "mailer")
        mailer = client.agents.get("mailer")
        mailer.options(retry=RETRY, **options).tell.send(what)
        mailer.options(delivery="at_least_once").tell.send("next")
        await until(lambda: "next" in Mailer.calls)
        (letter,) = await client.agents.dead_letters("mailer")
        assert (letter.sender, letter.args) == ("client", (what,)) and "busy" in letter.why
        Mailer.is_broken = False
        if via == "client":
            await letter.retry()
        elif via == "command":
            words = ["agent", "retry", letter.id, "--admin", host.admin_address]
            assert await _command(build().parse_args(words)) == 0
        else:
            url = f"http://{host.admin_address}/v1/dead-letters/{letter.id}/retry"
            async with aiohttp.ClientSession() as http:
                for key, status in (("one", 200), ("one", 200), ("two", 404)):
                    async with http.post(url, headers={"Idempotency-Key": key}) as answer:
                        assert answer.status == status
        await until(lambda: len(Mailer.calls) == 4)
        assert Mailer.calls == ["first", "first", "next", "first"]
        assert await client.agents.dead_letters() == []
        with pytest.raises(quorate.NotFound):
            await letter.retry()


@scenario
async def test_a_slow_tell_runs_once():
    Mailer.is_broken = False
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await cluster.hosts["a"].agents.start(Mailer, "mailer")
        mailer = client.agents.get("mailer").options(delivery="at_least_once")
        mailer.options(timeout=0.5).tell.send("slow")
        mailer.tell.send("next")
        await until(lambda: "next" in Mailer.calls)
        assert Mailer.calls == ["slow", "next"]


@scenario
async def test_a_member_accepts_the_options_of_a_tell_that_is_sent_again():
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await cluster.hosts["a"].agents.start(Mailer, "mailer")
        options = {GUARANTEED: 1, RESENT: (0.5).hex()}
        await client.agents._calls.ask("mailer", "send", ("next",), {}, options).future
        assert Mailer.calls == ["next"]


@scenario
async def test_a_client_lists_dead_letters_that_do_not_fit_one_response(monkeypatch):
    monkeypatch.setattr("quorate.core.calls.pagination.PAGE_BYTES_MAX", 25_000)
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        host = cluster.hosts["a"]
        await host.agents.start(Mailer, "mailer")
        mailer = client.agents.get("mailer").options(delivery="at_least_once", retry=1)
        time = host.runtime.group.time
        monkeypatch.setattr(time, "now_ms", lambda now_ms=time.now_ms(): now_ms)  # noqa: B008
        for digit in "01234":
            mailer.tell.send(digit * 10_000)
        await until(lambda: len(host.agents.dead_letters()) == 5)
        assert [one.args[0][0] for one in await client.agents.dead_letters()] == list("01234")


@scenario
async def test_retrying_a_listed_letter_reads_no_other(monkeypatch):
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await cluster.hosts["a"].agents.start(Mailer, "mailer")
        mailer = client.agents.get("mailer").options(retry=RETRY, delivery="at_least_once")
        for what in ("one", "two", "next"):
            mailer.tell.send(what)
        await until(lambda: len(cluster.hosts["a"].agents.dead_letters()) == 2)
        letters = await client.agents.dead_letters()
        Mailer.is_broken = False
        monkeypatch.delattr(StoredDeadLetters, "read")
        for letter in letters:
            await letter.retry()
        await until(lambda: Mailer.calls.count("one") == Mailer.calls.count("two") == 3)


@scenario
async def test_a_letter_that_cannot_be_retried_is_discarded_through_each_interface():
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        host = cluster.hosts["a"]
        mailer = await host.agents.start(Mailer, "mailer")
        for _ in range(3):
            mailer.tell.send(None)
        await until(lambda: len(host.agents.dead_letters()) == 3)
        await (await client.agents.dead_letters())[0].discard()
        url = f"http://{host.admin_address}/v1/dead-letters"
        async with aiohttp.ClientSession() as http:
            async with http.get(url) as answer:
                first, second = (await answer.json())["dead_letters"]
            async with http.delete(f"{url}/{first['id']}") as answer:
                assert (answer.status, first["retryable"]) == (200, False)
        words = ["agent", "discard", second["id"], "--admin", host.admin_address]
        assert await _command(build().parse_args(words)) == 0
        assert host.agents.dead_letters() == []
