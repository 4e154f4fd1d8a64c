"""Bodies that must resume on another Python, under instrumentation, and with renamed helpers.

Each makes calls and waits in tasks, and returns what it has observed. `Unchanged.play` then
stays open, and returns the observations of both its first and its last execution.
"""

import asyncio
from asyncio import wait_for as imported_wait_for
from contextlib import suppress

import quorate

EFFECTS = []
"""One entry for each child and message that took effect in this process."""
RELEASE = {"name": "first"}
"""The name is part of the name of each helper."""


def helper(function):
    function.__qualname__ = f"{RELEASE['name']}.{function.__name__}"
    return function


def effect(label):
    EFFECTS.append(label)
    return f"{label} {len(EFFECTS)}"


class Clerk(quorate.Agent):
    kind = "unchanged:Clerk"

    @quorate.durable
    async def work(self, label):
        return await quorate.step("work", effect, label)

    @quorate.durable
    async def hold(self, label):
        await quorate.step("hold", effect, label)
        return await quorate.receive("go")

    async def hear(self, label):
        effect(label)


async def children(agent, clerk):
    @helper
    async def pay(label):
        return [await clerk.work(label), await asyncio.wait_for(clerk.work(f"{label} fee"), 600)]

    async with asyncio.TaskGroup() as group:
        task = group.create_task(pay("group"))
    both = await asyncio.gather(pay("left"), asyncio.wait_for(pay("right"), 600))
    return [task.result(), *both, await imported_wait_for(pay("last"), 600), await pay("own")]


async def equal_children(agent, clerk):
    @helper
    async def reserve():
        return await clerk.work(f"confirm {await clerk.work('reserve')}")

    seats = await asyncio.gather(asyncio.wait_for(reserve(), 600), reserve(), reserve())
    return [*seats, await asyncio.wait_for(reserve(), 600), await reserve()]


async def loop_of_children(agent, clerk):
    @helper
    async def poll():
        return [await clerk.work("poll") for _ in range(3)]

    return await asyncio.create_task(poll())


async def started_children(agent, clerk):
    @helper
    async def start(label):
        run = await agent.agents.runs.start(clerk.work(label))
        return [run.id, await asyncio.wait_for(run, 600)]

    return await asyncio.gather(start("one"), start("two"))


async def jobs_and_messages(agent, clerk):
    @helper
    async def announce():
        for _ in range(2):
            clerk.options(delivery="exactly_once").tell.hear("news")
        return (await agent.agents.queue("unchanged").put("job", delivery="exactly_once")).id

    return [*await asyncio.gather(announce()), await asyncio.wait_for(announce(), 600)]


async def timeouts(agent, clerk):
    @helper
    async def nap(seconds):
        await asyncio.wait_for(quorate.sleep(seconds), 600)
        return await quorate.step(f"after {seconds}", effect, "woke")

    @helper
    async def within(seconds):
        with suppress(TimeoutError):
            return await asyncio.wait_for(nap(seconds), 2)

    first = await asyncio.gather(within(0.01), within(60), within(0.02), within(61))
    return [*first, await within(0.03), await within(62)]


async def race_beside_io(agent, clerk):
    @helper
    async def read():
        loop = asyncio.get_running_loop()
        loop.call_later(0.01, (reply := loop.create_future()).set_result, None)
        await reply

    tasks = [asyncio.create_task(read()), asyncio.create_task(quorate.receive("never"))]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    tasks[1].cancel()
    return await quorate.step("after", effect, "raced")


async def open_child(agent, clerk):
    @helper
    async def hold():
        return await clerk.options(request_id="held").hold("held")

    @helper
    async def hold_unnamed():
        return await clerk.hold("unnamed")

    first = await asyncio.wait_for(clerk.work("first"), 600)
    agent.tasks = [
        asyncio.create_task(asyncio.wait_for(call(), 600)) for call in (hold, hold_unnamed)
    ]
    await quorate.sleep(1)
    return first


BODIES = {
    body.__name__: body
    for body in (
        *(children, equal_children, loop_of_children, started_children, jobs_and_messages),
        *(timeouts, race_beside_io, open_child),
    )
}


class Unchanged(quorate.Agent):
    kind = "unchanged:Unchanged"

    @quorate.durable
    async def play(self, name):
        observed = await BODIES[name](self, self.agents.get(Clerk, "clerk"))
        recorded = await quorate.step("observed", list, [observed])
        await quorate.receive("go")
        await asyncio.wait_for(self.agents.get(Clerk, "clerk").work("end"), 600)
        return [*recorded, observed]


async def start(host, name):
    """Start a body's run, and wait until it only waits for its message."""
    run = await host.runs.start(host.agents.get(Unchanged, name).play(name), request_id=name)
    while "observed" not in str(await run.timeline()):
        assert run.status != "failed", await run
        await asyncio.sleep(0.1)  # tidy-ok: also used by real processes
    await asyncio.sleep(0.5)  # tidy-ok: also used by real processes


async def resume(host, name):
    """Check that the run ends as it began, and that only its last child takes effect."""
    EFFECTS.clear()
    jobs = len(await host.queue("unchanged").list())
    run = host.runs.get(name)
    await run.send("go")
    recorded, observed = await run
    assert observed == recorded
    assert EFFECTS == ["end"]
    assert len(await host.queue("unchanged").list()) == jobs
    assert not (await run.timeline())["warning"]


# --- deploys, each applied through a `MonkeyPatch` ------------------------------------------------


def as_module(name, source):
    """The replay tells asyncio and its instrumentation from the application by their modules."""
    module = {"__name__": name, "asyncio": asyncio}
    exec(source, module)  # tidy-ok: the functions need the globals of that module
    return module


WAIT_FOR = """
async def wait_for(fut, timeout):
    async with asyncio.timeout(timeout):
        return await {}
"""
INSTRUMENTATION = """
async def trace_coroutine(coroutine):
    return await coroutine

def traced(function):
    def wrapper(*args, **options):
        args = [trace_coroutine(arg) if asyncio.iscoroutine(arg) else arg for arg in args]
        return function(*args, **options)
    return wrapper
"""


def plain(patch):
    pass


def renamed(patch):
    patch.setitem(RELEASE, "name", "second")


def traced(patch):
    wrap = as_module("opentelemetry.instrumentation.asyncio", INSTRUMENTATION)["traced"]
    for name in ("create_task", "ensure_future", "wait_for", "gather"):
        patch.setattr(asyncio, name, wrap(getattr(asyncio, name)))
    patch.setattr(asyncio.TaskGroup, "create_task", wrap(asyncio.TaskGroup.create_task))


def use_wait_for(patch, awaited):
    wait_for = as_module("asyncio.tasks", WAIT_FOR.format(awaited))["wait_for"]
    patch.setattr(asyncio, "wait_for", wait_for)
    patch.setitem(globals(), "imported_wait_for", wait_for)


def python_3_11(patch):
    use_wait_for(patch, "asyncio.tasks.ensure_future(fut)")


def python_3_12(patch):
    use_wait_for(patch, "fut")
