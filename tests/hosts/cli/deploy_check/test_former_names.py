"""Stored work and older hosts keep working after a class or a method is renamed."""

import pytest

import quorate
from quorate.core.group.fingerprints import first_write_wins
from quorate.hosts.agents.messaging import local_methods
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.classes import AgentBaseTypes, Classes
from quorate.hosts.topics import declarations
from tests.hosts.cli.deploy_check.clusters import deploy, running
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


class Notes(quorate.Agent):
    consistency = "strong"

    async def _note(self, text):
        await self.state.put("notes", [*await self.notes(), text])
        return len(await self.notes())

    async def notes(self):
        return await self.state.get("notes", default=[])

    async def later(self, seconds):
        await self.remind("later", after=seconds)

    async def on_reminder(self, id, data):
        await self._note(id)


class Cart(Notes):
    kind = "shop:Cart"

    async def add(self, item):
        return await self._note(item)

    @quorate.durable
    async def pay(self):
        return "old", await quorate.receive("approval")

    @quorate.durable
    async def tick(self):
        return "old"

    @quorate.on("prices")
    async def price(self, message):
        await self._note(message.value)

    @quorate.on("orders", "*", agent="cart:{key}")
    async def order(self, message):
        await self._note(message.value)


class Basket(Notes):
    kind = "store:Basket"
    former_kinds = ("shop:Cart",)

    @quorate.former_names("add")
    async def put(self, item):
        return await self._note(item)

    @quorate.former_names("pay")
    @quorate.durable
    async def checkout(self):
        return "new", await quorate.receive("approval")

    @quorate.durable
    @quorate.former_names("tick")
    async def tock(self):
        return "new"

    @quorate.former_names("price")
    @quorate.on("prices")
    async def price_changed(self, message):
        await self._note(message.value)

    @quorate.former_names("order")
    @quorate.on("orders", "*", agent="cart:{key}")
    async def order_placed(self, message):
        await self._note(message.value)


class SameKind(Basket):
    """Only the methods are renamed."""

    kind = "shop:Cart"


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_stored_work_continues_with_the_renamed_class(hosts):
    async with running(Cart, hosts=hosts) as cluster:
        host = cluster.hosts["a"]
        cart = host.agents.get(Cart, "cart:1")
        assert await cart.options(request_id="first").add("tea") == 1
        await host.runs.start(cart.pay(), request_id="payment")
        await host.runs.schedule("tick", cart.tick(), every=20)
        await cart.later(20)

        host = await deploy(cluster, Basket)
        basket = host.agents.get(Basket, "cart:1")
        assert await basket.options(request_id="first").put("tea") == 1
        assert await basket.put("milk") == 2
        assert await host.agents.get("cart:1").add("jam") == 3
        await host.runs.get("payment").send("approval", "yes")
        assert tuple(await host.runs.get("payment")) == ("new", "yes")
        await pause(21)
        assert [await run for run in await host.runs.list("tick@*")] == ["new"]
        assert await basket.notes() == ["tea", "milk", "jam", "later"]
        assert host.agents.kinds() == ["store:Basket"]
        await host.agents.start("shop:Cart", "cart:2")
        assert [one.kind for one in await host.agents.list()] == ["shop:Cart", "store:Basket"]


async def publish_during_an_upgrade(new):
    async with running(Cart) as cluster:
        await cluster.hosts["a"].agents.start(Cart, "cart:1")
        sent = []
        for host_id, cls in [("b", new), ("c", Cart), ("a", new), ("c", new), ("b", new)]:
            host = await deploy(cluster, cls, on=host_id)
            for topic in ("prices", "orders"):
                sent.append(f"{topic} {len(sent)}")
                await host.topic(topic).publish("1", sent[-1])
            await pause(2)
        assert sorted(await host.agents.get("cart:1").notes()) == sorted(sent)
        await host.topic("orders").publish("2", "starts it")
        await pause(2)
        await host.topic("prices").publish("1", "for all")
        await pause(2)
        assert await host.agents.get("cart:2").notes() == ["starts it", "for all"]
        assert not host.agents.dead_letters()


@pytest.mark.parametrize("new", [Basket, SameKind])
def test_topic_handlers_get_each_message_once_during_an_upgrade(new):
    run_scenario(publish_during_an_upgrade(new))


def test_handlers_that_ignore_former_kinds_are_caught(monkeypatch):
    real = declarations._handlers_of

    def current_kind_only(cls, kept):
        return {key: one for key, one in real(cls, kept).items() if one.kind == cls.kind}

    monkeypatch.setattr(declarations, "_handlers_of", current_kind_only)
    with pytest.raises(AssertionError):
        run_scenario(publish_during_an_upgrade(Basket))


async def call_across_versions(new):
    async with running(Cart) as cluster:
        b = await deploy(cluster, new, on="b")
        a = cluster.hosts["a"]
        await a.agents.start(Cart, "on-old", hints={"host": "a"})
        await a.agents.start(Cart, "on-new", hints={"host": "b"})
        await pause(0.5)
        assert await a.agents.get(Cart, "on-new").add("tea") == 1
        on_old = b.agents.get(new, "on-old")
        assert await on_old.put("tea") == 1
        b.agents.get("on-old").tell.put("jam")
        assert await on_old.notes() == ["tea", "jam"]
        assert await on_old.tock() == "old"
        assert await (await b.runs.start(on_old.tock())) == "old"
        assert await b.agents.get(new, "started", hints={"host": "a"}).put("tea") == 1

        # A run that begins on the new host can continue on an old one.
        paying = b.agents.get(new, "on-new").options(request_id="payment", timeout=1)
        with pytest.raises(quorate.RunStarted):
            await paying.checkout()
        await a.agents.move("on-new", "c")
        await a.runs.get("payment").send("approval", "yes")
        assert tuple(await a.runs.get("payment")) == ("old", "yes")

        a = await deploy(cluster, new, on="ac")
        run = await a.runs.start(a.agents.get(new, "on-old").tock())
        assert (await run, run.describe()["method"]) == ("new", "tock")


@pytest.mark.parametrize("new", [Basket, SameKind])
def test_old_and_new_hosts_call_each_other(new):
    run_scenario(call_across_versions(new))


def test_sending_the_new_name_to_an_old_host_is_caught(monkeypatch):
    monkeypatch.setattr(local_methods, "common_name", lambda names, hosts: names[0])
    with pytest.raises(AssertionError, match="'new' == 'old'"):  # the agent had to move
        run_scenario(call_across_versions(Basket))


def registered(*classes):
    table = Classes(AgentBaseTypes(quorate.Agent, AgentProxy))
    return [table.register(cls) for cls in classes]


def method(*former):
    async def handle(self): ...

    return quorate.former_names(*former)(handle) if former else handle


def agent(**members):
    return type("Other", (quorate.Agent,), members)


@pytest.mark.parametrize(
    ("classes", "error"),
    [
        ((Cart, Basket), "both claim the kind 'shop:Cart'"),
        ((Basket, Cart), "both claim the kind 'shop:Cart'"),
        ((Basket, agent(former_kinds=["shop:Cart"])), "both claim the kind 'shop:Cart'"),
        ((agent(former_kinds="shop:Cart"),), "use a tuple"),
        ((agent(former_kinds=("",)),), "use a tuple"),
        ((agent(one=method("two"), two=method()),), "still has a method 'two'"),
        ((agent(one=method("on_start")),), "still has a method 'on_start'"),
        ((agent(one=method("old"), two=method("old")),), "both declare the former name 'old'"),
    ],
)
def test_conflicting_declarations_are_refused(classes, error):
    with pytest.raises(quorate.UsageError, match=error):
        registered(*classes)


def test_the_decorator_checks_its_arguments():
    for names in [(), ("two words",), (["pay"],), (method(),)]:
        with pytest.raises(quorate.UsageError, match="one or more method names"):
            quorate.former_names(*names)
    with pytest.raises(quorate.UsageError, match="former_kinds"):
        quorate.former_names("Cart")(agent())


def test_a_subclass_inherits_former_method_names_but_not_former_kinds():
    class Special(Basket):
        kind = "store:Special"

        async def put(self, item): ...

    _, special = registered(Basket, Special)
    assert special.kinds == ("store:Special",)
    assert special.method("add").function is Special.put


class Till(Notes):
    kind = "shop:Till"

    async def refund(self, cents):
        await self._note(f"old refund {cents}")

    @quorate.durable
    async def sell(self):
        await quorate.step("charge", self._note, "charge", undo=self.refund)
        await quorate.receive("go")


class RenamedTill(Notes):
    former_kinds = ("shop:Till",)

    @quorate.former_names("refund")
    async def pay_back(self, cents):
        await self._note(f"new refund {cents}")

    @quorate.former_names("sell")
    @quorate.durable
    async def trade(self, new_argument): ...


async def test_a_renamed_undo_method_is_found():
    async with running(Till) as cluster:
        host = cluster.hosts["a"]
        await host.runs.start(host.agents.get(Till, "till").sell(), request_id="sale")
        await pause(1)
        host = await deploy(cluster, RenamedTill)
        till = host.agents.get(RenamedTill, "till")
        with first_write_wins():  # the arguments differ
            run = await host.runs.start(till.trade(1), request_id="sale")
        await run.cancel()
        await pause(10)
        assert (run.status, await till.notes()) == ("cancelled", ["charge", "new refund 1"])
