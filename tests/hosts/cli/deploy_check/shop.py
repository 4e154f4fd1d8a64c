"""Versions of one class, for `quorate run check`. `effects` lists what must not happen in it."""

from dataclasses import dataclass

import quorate

effects = []


async def effect(name):
    effects.append(name)
    return name


class Order(quorate.Agent):
    kind = "shop:Order"

    async def on_start(self):
        await effect("on_start")
        await self.state.put("strong", "a", consistency="strong")
        await self.state.put("eventual", "b")
        await self.state.g_set("set").add("c")
        await self.state.events("log", consistency="strong").append("d")

    async def note(self):
        return await effect("note")

    async def _label(self):
        [event] = await self.state.events("log").read(level="linearizable")
        values = [await self.state.get(key) for key in ("strong", "eventual")]
        values += [*await self.state.g_set("set").value(), event.value]
        return "/".join((self.name, self.args["shop"], *values))

    @quorate.durable
    async def place(self, item: dict):
        await quorate.step(f"charge {await self._label()}", effect, "charge", undo=effect)
        await quorate.step("note", self.me.note)
        await quorate.receive("go")
        return await quorate.step("ship", effect, "ship")


class Other(quorate.Agent):
    @quorate.durable
    async def wait(self):
        await quorate.receive("go")


class Renamed(Order):
    kind = "store:Order"
    former_kinds = ("shop:Order",)
    place = None

    @quorate.former_names("place")
    @quorate.durable
    async def submit(self, item: dict):
        print("printed by the application")
        self.me.tell.note()
        return await Order.place(self, item)


class MethodGone(Order):
    place = None


@dataclass
class Item:
    sku: str
    colour: str


class NewField(Order):
    @quorate.durable
    async def place(self, item: Item):
        return await Order.place(self, item)


class NewStep(Order):
    @quorate.durable
    async def place(self, item: dict):
        await quorate.step("check", effect, "check")
        return await Order.place(self, item)


class OtherArgument(Order):
    @quorate.durable
    async def place(self, item: dict):
        await quorate.step(f"charge {await self._label()}", effect, "charge twice")
        await quorate.step("note", self.me.note)
        await quorate.receive("go")


class Patched(Order):
    @quorate.durable
    async def place(self, item: dict):
        if quorate.patched("check"):
            await quorate.step("check", effect, "check")
        return await Order.place(self, item)


class Calls(Order):
    @quorate.durable
    async def place(self, item: dict):
        await self.me.note()
        return await Order.place(self, item)


class Writes(Order):
    @quorate.durable
    async def place(self, item: dict):
        await self.state.put("strong", "changed")


class Stops(Order):
    @quorate.durable
    async def place(self, item: dict):
        await self.stop()
        return await Order.place(self, item)


class Activated(Order):
    async def on_activate(self):
        self.shop = await self.state.get("strong")

    @quorate.durable
    async def place(self, item: dict):
        assert self.shop == "a"
        return await Order.place(self, item)
