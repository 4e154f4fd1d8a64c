"""The workload `topics`: clients and turns publish; watches, a consumer group and agents consume.

Each value is a unique string of the form `method agent writer number`. An agent keeps checksums of
what it received and published, updated in the same turn. Watches carry their cursors from host to
host. A member of the consumer group records its work before it marks the message as done.
"""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar
from zlib import crc32

from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.errors import AgentError, QuorateError
from quorate.hosts.agents.model.topic_messages import Message, on
from quorate.hosts.api.agent import Agent

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client
    from quorate.hosts.node.host import Host

TOPIC = "news"
DESKS = tuple("012345")
METHODS = ("strong", "eventual", "turn")
WATCHES, EVENTUAL = "topic watches", "topic eventual"
"""Where the external resource keeps the idle watches, and the acknowledged eventual values."""
READ_S = 0.02
LAST_READ_S = 0.25
TAKE_S = 1.0
TAKERS_MAX = 64
POLL_S = 0.1
TRANSIT_S = 12.0
"""A message that is not in the topic this long after the final reads began counts as lost."""
END_WITHIN_S = 45.0


class Desk(Agent):
    kind = "chaos.Desk"
    crashes_max = 1000  # its hosts are killed on purpose
    consistency = "strong"

    @on(TOPIC, "desk.*", agent="desk:{key}")
    async def hear(self, message: Message[str]) -> None:
        await self._note("heard", message.value)

    async def say(self, value: str) -> None:
        await self.agents.topic(TOPIC).publish(f"desk.{value.split()[1]}", value)
        await self._note("said", value)
        if value.endswith("3"):
            raise ValueError("as planned")

    async def _note(self, what: str, value: str) -> None:
        await self.state.put(what, summed([value], await self.state.get(what)))

    async def sums(self) -> dict[str, list[int]]:
        return {what: summed([], await self.state.get(what)) for what in ("heard", "said")}


class TopicsWorkload(Workload):
    """35% publishes, 45% reads from a cursor, and 20% takes by the consumer group, which lags."""

    name: ClassVar[str] = "topics"
    promise: ClassVar[str] = (
        "watches, consumer groups and handlers get messages in order and without gaps"
    )
    agents: ClassVar[tuple[type[Agent], ...]] = (Desk,)
    clients_per_host: ClassVar[int] = 20
    rate_per_client: ClassVar[float] = 4.0

    async def invoke(self, client: Client) -> None:
        roll = client.rng.random()
        if roll < 0.35:
            await _publish(client)
        elif roll < 0.8:
            watch = await client.resource.take(WATCHES) or {"name": client.unique(), "cursor": "0"}
            await _read(client, watch, READ_S)
            await client.resource.give(WATCHES, watch)
        else:
            await _take(client)

    async def final_reads(self, client: Client) -> None:
        """Let all consumers catch up, and record the final state once it has stopped changing."""
        if client.host.id != client.peers[0]:
            return
        watches, due = await _take_all(client, WATCHES), set(await _take_all(client, EVENTUAL))
        began = client.now()
        while client.now() < began + END_WITHIN_S:
            await client.pause(POLL_S)
            with suppress(QuorateError):
                await _drain_group(client, began + END_WITHIN_S)
                last = await ending(client.host)
                in_transit = not due <= set(last["log"]) and client.now() < began + TRANSIT_S
                if last["busy"] or in_transit:
                    await client.pause(2 * POLL_S)
                    continue
                reads = (_read(client.alone("last"), watch, LAST_READ_S) for watch in watches)
                at_end = all(found == [] for found in await asyncio.gather(*reads))
                if at_end and await ending(client.host) == last:
                    async with client.op("ending") as op:
                        op.ok(last | {"watches": [f"watch {one['name']}" for one in watches]})
                    return

    def check(self, history: History) -> Verdict:
        sent = {op.value: str(op.outcome) for op in history.operations if op.f == "publish"}
        done = [op for op in history.operations if op.outcome == "ok"]
        seen: dict[str, list[str]] = {}
        for op in done:
            if op.f == "watch":
                seen.setdefault(f"watch {op.key}", []).extend(op.result)
        worked = [op.value for op in history.operations if op.f == "work"]
        ends = [op for op in done if op.f == "ending"]
        found = [
            Anomaly("topic", text, (op,))
            for op in ends
            for text in evaluate(sent, seen, worked, op.result)
        ]
        doubts = [] if ends else ["messages were still pending, or the topic could not be read"]
        return evaluated("topics", len(sent), found, history=history, unknown=doubts)


def _desk(host: Host, desk: str) -> Desk:
    return host.agents.get(Desk, f"desk:{desk}").options(timeout=CALL_S)


async def send(host: Host, value: str) -> None:
    method: Any = value.split()[0]
    desk = value.split()[1]
    if method == "turn":
        await _desk(host, desk).say(value)
    else:
        await host.topic(TOPIC).publish(f"desk.{desk}", value, consistency=method, timeout=CALL_S)


async def _publish(client: Client) -> None:
    method, desk = client.rng.choice(METHODS), client.rng.choice(DESKS)
    value = f"{method} {desk} {client.id} {client.number()}"
    level = "eventual" if method == "eventual" else "strong"
    async with client.op("publish", None, value, level=level) as op:
        try:
            op.ok(await send(client.host, value))
        except AgentError:
            op.fail("the turn failed, as planned")
    if op.done and method == "eventual":
        await client.resource.give(EVENTUAL, value)


async def _read(client: Client, watch: dict[str, str], seconds: float) -> list[str] | None:
    """Read for `seconds` and advance the watch's cursor. Return the values, or None on failure."""
    found: list[str] = []
    async with client.op("watch", watch["name"]) as op:
        messages = client.host.topic(TOPIC).watch("desk.*", after=watch["cursor"])
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    found.append((await anext(messages)).value)
        watch["cursor"] = messages.cursor
        op.ok(found)
    return found if op.done else None


async def _take(client: Client) -> None:
    """Take one message as a member of the consumer group. A tenth are left unfinished."""
    with suppress(TimeoutError, QuorateError):
        watch = client.host.topic(TOPIC).watch(group="clerks", after=0)
        async with asyncio.timeout(TAKE_S):
            async for message in watch:
                if client.rng.random() > 0.1:
                    async with client.op("work", None, message.value) as op:
                        op.ok()
                    await watch.done()
                break


async def _drain_group(client: Client, until: float) -> None:
    """Take messages until the consumer group has none left. The first take creates the group."""
    while client.now() < until:
        info = await client.host.topic(TOPIC).info(timeout=CALL_S)
        left = sum(group["waiting"] + group["taken"] for group in info["groups"])
        if not left and info["groups"]:
            return
        await asyncio.gather(*(_take(client) for _ in range(min(left or 1, TAKERS_MAX))))


async def _take_all(client: Client, name: str) -> list[Any]:
    """Remove and return all values that the external resource keeps under `name`."""
    values: list[Any] = []
    while (value := await client.resource.take(name)) is not None:
        values.append(value)
    return values


async def ending(host: Host) -> dict[str, Any]:
    """Read the final state for the checker. `busy` means that messages are still pending."""
    topic = host.topic(TOPIC)
    info = await topic.info(timeout=CALL_S)
    watch = topic.watch(after=0)
    log = [(await anext(watch)).value for _ in range(info["messages"])]
    sums = {desk: await _desk(host, desk).sums() for desk in DESKS}
    busy = (
        any(group["waiting"] or group["taken"] for group in info["groups"])
        or sum(one["heard"][0] for one in sums.values()) < len(log)
        or host.runtime.topics.statistics()["without_position"] > 0
        or (await topic.info(timeout=CALL_S))["messages"] != len(log)
    )
    return {"log": log, "sums": sums, "busy": busy}


def summed(values: Iterable[str], before: Sequence[int] | None = None) -> list[int]:
    """Return the count and an order-dependent checksum of `values`, continuing from `before`."""
    count, total = before or (0, 0)
    for value in values:
        count, total = count + 1, crc32(value.encode(), total)
    return [count, total]


def evaluate(
    sent: Mapping[str, str],
    seen: Mapping[str, Sequence[str]],
    worked: Collection[str],
    ending: Mapping[str, Any],
) -> Iterator[str]:
    """Yield the violations.

    Each publisher sends one value at a time, so its acknowledged values at one consistency level
    are ordered. A value with an unknown outcome may appear at most once.

    Args:
        sent: The outcome of each value (`ok`, `fail` or `unknown`), in order of publication.
        seen: The values that each watch received.
        worked: The values that the consumer group processed.
        ending: The final state, from `ending`. Its `watches` were read to the end.
    """
    log: list[str] = ending["log"]
    acknowledged = [value for value in sent if sent[value] == "ok"]
    if lost := set(acknowledged) - set(log):
        yield f"{min(lost)!r} was acknowledged and is lost"
    lines, strong = _lines(acknowledged), _strong(log)
    for who, values in {"the topic": log, **seen}.items():
        if twice := [value for value, count in Counter(values).items() if count > 1]:
            yield f"{who} has {twice[0]!r} twice"
        if refused := [value for value in values if sent.get(value) == "fail"]:
            yield f"{who} has {refused[0]!r}, which was refused or rolled back"
        own = _lines(value for value in values if sent.get(value) == "ok")
        for got, due in [(_strong(values), strong), *((own[key], lines[key]) for key in own)]:
            if wrong := [at for at, value in enumerate(got) if due[at : at + 1] != [value]]:
                yield f"{who} has {got[wrong[0]]!r} out of order, or missed what came before"
                break
    for who in ending.get("watches", ()):
        if missed := set(log) - set(seen[who]):
            yield f"{who} never received {min(missed)!r}"
    if left := set(log) - set(worked):
        yield f"the consumer group never processed {min(left)!r}"
    for desk, sums in ending["sums"].items():
        heard = [value for value in log if value.split()[1] == desk]
        published = [value for value in heard if value.startswith("turn")]
        for what, due in (("heard", heard), ("said", published)):
            if sums[what] != summed(due):
                yield (
                    f"agent {desk} {'received' if what == 'heard' else 'published'} "
                    f"{sums[what][0]} messages, not these {len(due)} in order"
                )


def _strong(values: Iterable[str]) -> list[str]:
    return [value for value in values if not value.startswith("eventual")]


def _lines(values: Iterable[str]) -> dict[tuple[str, bool], list[str]]:
    lines: dict[tuple[str, bool], list[str]] = {}
    for value in values:
        method, _, writer, _ = value.split()
        lines.setdefault((writer, method == "eventual"), []).append(value)
    return lines
