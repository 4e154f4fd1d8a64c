"""Work that needs a new method, parameter or version waits for it, or its agent moves there."""

import asyncio
import json
import urllib.request
from contextlib import asynccontextmanager
from functools import wraps

import pytest

import quorate
from quorate.core.system.tasks import retrieve_error
from quorate.hosts.agents.activation.mailbox import Mailbox
from quorate.hosts.agents.migration.code_search import CodeSearch
from quorate.hosts.agents.model.classes import AgentClass
from quorate.hosts.agents.placement.balancer import Balancer
from tests.hosts.cli.deploy_check.clusters import deploy, running
from tests.hosts.client import cluster_support
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_real, run_scenario

pytestmark = pytest.mark.slow


class Notes(quorate.Agent):
    async def _note(self, text):
        await self.state.put("notes", [*await self.notes(), text])
        return text

    async def notes(self):
        return await self.state.get("notes", default=[])


class Old(Notes):
    kind = "shop:Stock"

    async def note(self, text):
        return await self._note(text)

    async def check(self):
        return await self._note("unchecked")

    async def retired(self):
        return "old"

    @quorate.durable
    async def order(self):
        return await quorate.step("note", self._note, "unchecked")


class New(Notes):
    kind = "shop:Stock"
    version = 2

    async def note(self, text, suffix=""):
        return await self._note(text + suffix)

    async def check(self):
        return await self._note("new")

    async def added(self, text="new"):
        return await self._note(text)

    async def items(self):
        yield await self._note("new")

    @quorate.durable
    async def order(self, text=None):
        text = text or ("new" if quorate.patched("check") else "unchecked")
        return await quorate.step("note", self._note, text)

    @quorate.durable
    async def restock(self):
        return await quorate.step("note", self._note, "new")


def proxy(agents, version=None, **options):
    return agents.get(New, "stock").options(min_version=version, **options)


class Shop(quorate.Agent):
    @quorate.durable
    async def child(self, method, version):
        return await getattr(proxy(self.agents, version), method)()

    @quorate.durable
    async def in_step(self, method, version):
        async def call():
            return await getattr(proxy(self.agents, version), method)()

        return await quorate.step("call", call)

    async def stored_tell(self, method, version, **options):
        getattr(proxy(self.agents, version, delivery="exactly_once", **options).tell, method)()

    async def tell_then(self, text):
        proxy(self.agents, delivery="at_most_once").tell.note(text)


def shop(host):
    return host.agents.get(Shop, "shop")


async def started(host, call):
    return await (await host.runs.start(call))


async def scheduled(host, call):
    await host.runs.schedule("once", call, every=2)
    await pause(3)
    await host.runs.forget("once")


async def streamed(host):
    assert [item async for item in proxy(host.agents, timeout=60).items()] == ["new"]


async def told(host, method, version=None, delivery="at_least_once"):
    getattr(proxy(host.agents, version, delivery=delivery).tell, method)()


ADDITIONS = {
    "ask": lambda host: proxy(host.agents, timeout=60).added(),
    "untyped ask": lambda host: host.agents.get("stock").options(timeout=60).added(),
    "keyword": lambda host: proxy(host.agents, timeout=60).note("n", suffix="ew"),
    "positional": lambda host: proxy(host.agents, timeout=60).note("n", "ew"),
    "stream": streamed,
    "direct run": lambda host: proxy(host.agents, timeout=60).restock(),
    "parameter of a run": lambda host: proxy(host.agents).order("new"),
    "started run": lambda host: started(host, proxy(host.agents).restock()),
    "schedule": lambda host: scheduled(host, proxy(host.agents).restock()),
    "child": lambda host: shop(host).child("restock", None),
    "step": lambda host: shop(host).in_step("added", None),
    "tell": lambda host: told(host, "added", delivery="at_most_once"),
    "guaranteed tell": lambda host: told(host, "added"),
    "stored tell": lambda host: shop(host).stored_tell("added", None),
    "stored tell of a run": lambda host: shop(host).stored_tell("restock", None),
}
VERSIONS = {
    "version of an ask": lambda host: proxy(host.agents, 2, timeout=600).check(),
    "version of a direct run": lambda host: proxy(host.agents, 2).order(),
    "version of a started run": lambda host: started(host, proxy(host.agents, 2).order()),
    "version of a schedule": lambda host: scheduled(host, proxy(host.agents, 2).order()),
    "version of a child": lambda host: shop(host).child("order", 2),
    "version in a step": lambda host: shop(host).in_step("check", 2),
    "version of a guaranteed tell": lambda host: told(host, "check", 2),
    "version of a stored tell": lambda host: shop(host).stored_tell("check", 2),
    "version of a stored tell's run": lambda host: shop(host).stored_tell("order", 2),
}
WORK = ADDITIONS | VERSIONS


@asynccontextmanager
async def half_deployed(hosts=3, *, is_pinned=False):
    """Host a has the new code, and the agent is on the old host c."""
    async with running(Old, hosts=hosts) as cluster:
        a = await deploy(cluster, New, Shop, on="a")
        place = {"needs" if is_pinned else "hints": {"host": "c"}}
        await cluster.hosts["c"].agents.start(Old, "stock", **place)
        yield cluster, a


async def notes(host):
    return await host.agents.get("stock").notes()


async def host_of(host):
    return (await host.agents.whereis("stock")).host


async def moves_for(work, hosts=3):
    async with half_deployed(hosts) as (_, a):
        async with asyncio.timeout(4):
            await WORK[work](a)
        await pause(2)
        assert await notes(a) == ["new"]
        assert await host_of(a) == "a"
        assert not a.agents.dead_letters()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [3, 5])
@pytest.mark.parametrize("work", WORK)
def test_the_agent_moves_to_the_new_code(work, hosts, caplog):
    run_scenario(moves_for(work, hosts))
    assert "suspended" not in caplog.text


@pytest.mark.parametrize("work", ["ask", "keyword", "started run", "child", "guaranteed tell"])
def test_ignoring_other_hosts_is_caught(work, monkeypatch):
    async def nowhere(*_):
        return False

    monkeypatch.setattr(CodeSearch, "find", nowhere)
    with pytest.raises((quorate.QuorateError, AssertionError, TimeoutError)):
        run_scenario(moves_for(work))


@pytest.mark.parametrize("work", VERSIONS)
def test_ignoring_the_version_is_caught(work, monkeypatch):
    monkeypatch.setattr(AgentClass, "check_version", lambda *_: None)
    with pytest.raises(AssertionError, match="unchecked"):
        run_scenario(moves_for(work))


@pytest.mark.heavy_if(
    lambda work: work not in ("ask", "child", "stored tell", "version of a schedule")
)
@pytest.mark.parametrize("work", WORK)
async def test_work_for_a_pinned_agent_waits_for_the_deploy(work):
    async with half_deployed(is_pinned=True) as (cluster, a):
        waiting = asyncio.ensure_future(WORK[work](a))
        await pause(20 if work == "tell" else 45)
        assert await notes(cluster.hosts["b"]) == []
        await cluster.stop_host("c")
        await deploy(cluster, New, on="c")
        await waiting
        await pause(10)
        assert await notes(a) == ["new"]


async def test_an_ask_that_runs_out_of_time_gets_a_usage_error():
    async with half_deployed(is_pinned=True) as (cluster, _):
        for host in cluster.hosts.values():
            stock = host.agents.get("stock").options(timeout=3)
            began = asyncio.get_running_loop().time()
            with pytest.raises(quorate.UsageError, match="no method 'added'"):
                await stock.added()
            assert asyncio.get_running_loop().time() - began > 2
            with pytest.raises(quorate.UsageError, match="does not take the arguments"):
                await stock.note("n", suffix="ew")
            with pytest.raises(quorate.UsageError, match="min_version=2, but"):
                await stock.options(min_version=2).check()
            assert await stock.notes() == []


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_a_mistake_fails_at_once(hosts):
    async with running(Old, hosts=hosts) as cluster:
        a = await deploy(cluster, New, on="a")
        last = cluster.hosts[max(cluster.hosts)]
        await last.agents.start("shop:Stock", "stock", hints={"host": last.id})
        stock = a.agents.get("stock")
        async with asyncio.timeout(0.4):
            for misspelt in [stock.ask.addde() for _ in range(50)]:
                with pytest.raises(quorate.UsageError, match="no method 'addde'"):
                    await misspelt
            with pytest.raises(quorate.AgentError, match="TypeError"):
                await stock.note("n", sufix="ew")
            with pytest.raises(quorate.AgentError, match="TypeError"):
                await stock.order(txet="new")
        assert await host_of(a) == last.id


def with_token(method):
    @wraps(method)
    async def named(self, *args, token=None, **kwargs):
        kwargs.pop("hidden", None)
        return await method(self, *args, **kwargs)

    return named


class Tally(quorate.Agent):
    count = 0

    @with_token
    async def add(self):
        self.count += 1
        return self.count


class NewTally(Tally):
    kind = Tally.kind = "shop:Tally"

    async def added(self):
        pass


@pytest.mark.parametrize("first", ["addde", "added"])
async def test_a_burst_behind_a_waiting_message_loses_nothing(first, monkeypatch):
    handled = []
    monkeypatch.setattr(Tally, "add", lambda self, number: handled.append(number))
    async with running(Tally) as cluster:
        a = await deploy(cluster, NewTally, on="a")
        await cluster.hosts["c"].agents.start(Tally, "tally", hints={"host": "c"})
        tally = a.agents.get("tally")
        getattr(tally.tell, first)()
        for number in range(3000):
            tally.tell.add(number)
        await pause(5)
        assert handled == list(range(3000))


@pytest.mark.parametrize(("keyword", "searches"), [("token", 0), ("hidden", 1)])
async def test_a_decorator_may_take_keywords_of_its_own(keyword, searches, monkeypatch):
    find, needs = CodeSearch.find, []
    monkeypatch.setattr(CodeSearch, "find", lambda *args: needs.append(args[2]) or find(*args))
    async with running(Tally) as cluster:
        tally = await cluster.hosts["a"].agents.start(Tally, "tally")
        assert [await tally.add(**{keyword: 1}) for _ in range(20)] == list(range(1, 21))
        assert len(needs) == searches


async def test_a_misspelt_stored_tell_becomes_a_dead_letter():
    async with half_deployed() as (_, a):
        await shop(a).stored_tell("addde", None, retry=1)
        await shop(a).tell_then("later")
        await pause(1)
        assert await notes(a) == ["later"]
        await pause(50)
        assert [letter.method for letter in a.agents.dead_letters()] == ["addde"]


async def test_a_paused_host_hardly_delays_a_mistake_and_keeps_its_offer():
    async with half_deployed() as (cluster, _):
        stock = cluster.hosts["b"].agents.get("stock").options(timeout=30)
        await stock.notes()
        cluster.world.machines["a"].pause()
        added = cluster.hosts["c"].agents.get("stock").options(timeout=30).ask.added()
        async with asyncio.timeout(1.6):
            with pytest.raises(quorate.UsageError, match="no method 'addde'"):
                await stock.addde()
        cluster.world.machines["a"].resume()
        assert await added == "new"


async def test_a_disconnected_host_offers_its_methods_but_no_unknown_arguments():
    async with half_deployed() as (cluster, _):
        stock = cluster.hosts["b"].agents.get("stock").options(timeout=30)
        await stock.notes()
        cluster.world.machines["a"].pause()
        while cluster.hosts["c"].runtime.agents.parts.migration.context.is_up("a"):
            await pause(0.01)
        added = cluster.hosts["c"].agents.get("stock").options(timeout=30).ask.added()
        await pause(0.01)
        cluster.world.machines["a"].resume()
        assert await added == "new"


async def keeps_order(*, is_pinned, is_stored):
    async with half_deployed(is_pinned=is_pinned) as (cluster, a):
        stock = proxy(a.agents, timeout=60)
        if is_stored:
            await shop(a).tell_then("first")
            await shop(a).stored_tell("added", None)
            await shop(a).tell_then("last")
        else:
            stock.tell.note("first")
            stock.ask.added().future.add_done_callback(retrieve_error)
            stock.tell.note("last")
        await pause(5)
        if is_pinned:
            assert await notes(cluster.hosts["b"]) == ["first"]  # other senders are served
            assert "'added'" in (await a.agents.describe("stock"))["waiting_for_code"]
            await cluster.stop_host("c")
            await deploy(cluster, New, on="c")
            await pause(5)
        assert await notes(a) == ["first", "new", "last"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("is_pinned", [False, True])
def test_later_messages_stay_behind(is_pinned, is_stored):
    run_scenario(keeps_order(is_pinned=is_pinned, is_stored=is_stored))


@pytest.mark.parametrize("is_stored", [False, True])
def test_overtaking_is_caught(is_stored, monkeypatch):
    monkeypatch.setattr(Mailbox, "is_behind_parked", lambda *_: False)
    with pytest.raises(AssertionError, match="last"):
        run_scenario(keeps_order(is_pinned=True, is_stored=is_stored))


async def stays_with_one_code():
    """Each version has a method that the other lacks, as in a rollback."""
    async with half_deployed() as (cluster, a):
        old_caller = cluster.hosts["b"].agents.get("stock").options(timeout=2)
        await proxy(a.agents).added()
        place = await a.agents.whereis("stock")
        for _ in range(5):
            await asyncio.gather(old_caller.retired(), return_exceptions=True)
            await proxy(a.agents).added()
        assert (await a.agents.whereis("stock")).epoch == place.epoch
        await cluster.stop_host("a")
        assert await old_caller.retired() == "old"
        with pytest.raises(quorate.UsageError, match="no method 'added'"):
            await asyncio.wait_for(old_caller.added(), 0.4)


def test_an_agent_does_not_bounce():
    run_scenario(stays_with_one_code())


def test_bouncing_is_caught(monkeypatch):
    find = CodeSearch.find

    def forgetful(self, activation, need):
        self._offered[activation.name] = need
        return find(self, activation, need)

    monkeypatch.setattr(CodeSearch, "find", forgetful)
    with pytest.raises(AssertionError, match="epoch"):
        run_scenario(stays_with_one_code())


async def is_not_rebalanced_back():
    async with half_deployed() as (cluster, a):
        names = [f"stock:{number}" for number in range(40)]
        for name in names:
            await cluster.hosts["c"].agents.start(Old, name)
            await a.agents.get(name).added()
        await pause(60)
        assert {(await a.agents.whereis(name)).host for name in names} >= {"a"}
        return [(await a.agents.whereis(name)).host for name in names].count("a")


def test_rebalancing_leaves_the_moved_agents_alone(monkeypatch):
    staying = run_scenario(is_not_rebalanced_back())
    monkeypatch.setattr(Balancer, "leave_alone", lambda *_: None)
    assert staying > run_scenario(is_not_rebalanced_back())


async def test_a_replica_without_a_lease_counts():
    async with running(Old) as cluster:
        await cluster.hosts["c"].agents.start(Old, "stock", hints={"host": "c"})
        await cluster.stop_host("a")
        a = await cluster.restart("a")
        a.agents.register(New)
        run = await a.runs.start(proxy(a.agents).restock())
        assert await proxy(a.agents).added() == await run == "new"


async def test_a_draining_host_counts_but_gets_no_agent():
    async with half_deployed() as (cluster, a):
        await a.agents.drain("a")
        added = proxy(a.agents, timeout=60).ask.added()
        await pause(5)
        assert await host_of(a) == "c"
        await deploy(cluster, New, on="b")
        assert await added == "new"
        assert await host_of(a) == "b"


async def test_an_agent_that_the_call_starts_gets_the_new_code():
    class SameVersion(New):
        kind = "shop:Stock"
        version = 1

    async with running(Old) as cluster:
        a = await deploy(cluster, SameVersion, on="a")
        for number in range(9):
            assert await a.agents.get(SameVersion, f"ask:{number}").added() == "new"
            assert await started(a, a.agents.get(SameVersion, f"run:{number}").restock()) == "new"


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_after_a_rollback_work_waits_visibly_for_its_version(hosts):
    async with running(Old, hosts=hosts) as cluster:
        a = cluster.hosts["a"]
        await a.agents.start(Old, "stock")
        stock = a.agents.get(Old, "stock").options(min_version=2)
        run = await a.runs.start(stock.order(), request_id="order")
        stock.options(delivery="at_least_once").tell.check()
        await pause(45)
        assert run.status == "suspended"
        assert "min_version=2" in run.describe()["suspended"]
        assert "min_version=2" in (await a.agents.describe("stock"))["waiting_for_code"]
        assert not a.agents.dead_letters()
        assert await notes(a) == []  # the waiting tell does not cut its host off from the agent
        with pytest.raises(quorate.StepsChanged, match="min_version=2"):
            await run
        a = await deploy(cluster, New)
        assert await a.runs.get("order") == "new"
        assert "unchecked" not in await notes(a)


async def test_a_version_that_the_host_has_costs_no_move():
    async with half_deployed() as (_, a):
        assert await proxy(a.agents, 1).check() == await proxy(a.agents, 1).order() == "unchecked"
        assert await host_of(a) == "c"
        for wrong in (0, True, "2", 1.5):
            with pytest.raises(quorate.UsageError, match="positive integer"):
                proxy(a.agents, wrong)


def post(url, body):
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(request, timeout=30) as response:
        return json.load(response)


@pytest.mark.runner(run=run_real)
async def test_calls_of_clients_and_over_http_reach_the_new_code():
    async with quorate.Cluster.local(2, **FAST, admin="127.0.0.1:0", timeout_s=30) as cluster:
        old, new = cluster.hosts.values()
        for host, cls in ((old, Old), (new, New)):
            host.agents.register(cls)
            await host.agents.ready(30)
        async with quorate.connect(old.admin_address, **cluster_support.PATIENT) as client:

            async def on_old_host(name):
                await old.agents.start(Old, name, hints={"host": old.id})
                return client.agents.get(name)

            assert await (await on_old_host("ask")).added() == "new"
            assert await (await on_old_host("version")).options(min_version=2).check() == "new"
            stock = (await on_old_host("run")).options(min_version=2)
            assert await started(client, stock.order()) == "new"
            await on_old_host("http")
            url = f"http://{old.admin_address}/v1/agents/http/call"
            assert "new" in (await asyncio.to_thread(post, url, {"method": "added"})).values()
