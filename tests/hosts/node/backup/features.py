"""A workload that uses every feature, round after round, and checks what earlier rounds left."""

import asyncio

import pytest

import quorate

REPLICAS = (1, 2, 3, 5)
KEYS = 12
YEAR_S = 365 * 86_400
AGAIN = quorate.Retry(100, delay=0.1, delay_max=0.5)


class Account(quorate.Agent):
    turn_timeout_s = 60

    async def add(self, item):
        for level in ("strong", "eventual"):
            items = await self.state.get(level, default=[])
            await self.state.put(level, [*items, item], consistency=level)
        await self.remind(f"later {item}", after=YEAR_S)

    async def look(self):
        state = [await self.state.get(level, default=[]) for level in ("strong", "eventual")]
        return [*state, sorted(reminder.id for reminder in self.reminders())]

    async def remind_soon(self, item):
        await self.remind("soon", after=0.05, data=item)

    async def on_reminder(self, id, data):
        await self.note("reminded", data)

    @quorate.on("orders", "paid.*", agent="account:{key}")
    async def paid(self, message):
        await self.note("paid", message.value)

    @quorate.durable
    async def approve(self, item):
        await quorate.step("ask", self.note, "asked", item)
        return await quorate.receive("answer")

    @quorate.durable
    async def tick(self):
        await quorate.step("tick", self.note, "ticks", 0)

    async def note(self, what, item):
        await self.state.put(what, [*await self.notes(what), item], consistency="strong")

    async def notes(self, what):
        return await self.state.get(what, default=[])


async def eventually(read, wanted):
    """Wait until `await read()` equals `wanted`."""
    until = asyncio.get_running_loop().time() + 40
    while (found := await read()) != wanted:
        assert asyncio.get_running_loop().time() < until, (found, wanted)
        await asyncio.sleep(0.05)  # tidy-ok: polls, with a deadline


class Features:
    """`rounds` lists the rounds whose effects the cluster must have."""

    def __init__(self):
        self.rounds = []
        self.highest_token = 0
        self.exact_from = dict.fromkeys(REPLICAS, 0)
        """By replica count: the first round of which no eventual update may be missing."""
        self._count = 0

    def lose_disks(self, lost):
        """Stores with no more replicas than lost disks may lose keys."""
        self.exact_from |= {count: self._count + 1 for count in REPLICAS if count <= lost}

    def _kept(self, replicas):
        return [number for number in self.rounds if number >= self.exact_from[replicas]]

    async def round(self, *hosts):
        """Check all earlier rounds through the last host, and add one through the first."""
        self._count += 1
        for host in hosts:
            host.agents.register(Account)
        for host in hosts:
            await host.agents.ready(40)
        parts = (self._keys, self._stores, self._agents, self._work, self._topics, self._guards)
        for part in (self._tokens, *parts):
            await part(hosts[0], hosts[-1], self._count, len(hosts))
        self.rounds.append(self._count)

    async def round_to_be_lost(self, *hosts):
        """Use the group while a host is down. Only the tokens of this round are remembered."""
        self._count += 1
        for part in (self._tokens, self._keys, self._agents, self._work):
            await part(hosts[0], hosts[-1], self._count, len(hosts))

    async def _tokens(self, writer, reader, now, size):
        async with writer.lock("ledger", timeout=40) as lock:
            tokens = [lock.token]
        async with reader.election("boss").campaign(now, timeout=40) as leadership:
            tokens.append(leadership.term)
        tokens.append((await writer.registry.register(f"printer {now}", "here")).epoch)
        await reader.agents.start(Account, f"new {now}")
        tokens.append((await reader.agents.whereis(f"new {now}")).epoch)
        tokens.append((await writer.kv.put("revision", now)).revision)
        assert self.highest_token < tokens[0] and tokens == sorted(tokens) and tokens[-1] < 2**53
        self.highest_token = tokens[-1]

    async def _keys(self, writer, reader, now, size):
        assert sorted(row.value for row in await reader.kv.range("round/")) == self.rounds
        changes = reader.kv.watch("round/")
        await writer.kv.put(f"round/{now}", now)
        assert (await anext(changes)).value == now
        assert await writer.kv.increment("count") == len(self.rounds) + 1
        lease = await writer.leases.grant(60)
        await writer.kv.put("leased", now, lease=lease)
        await lease.revoke()
        assert await reader.kv.get("leased") is None
        await writer.kv.put("brief", now, ttl=0.5)
        await eventually(lambda: reader.kv.get("brief"), None)

    async def _stores(self, writer, reader, now, size):
        for replicas in REPLICAS:
            name, kept, wait_for = f"store{replicas}", self._kept(replicas), min(replicas, size)
            store, seen = (
                host.store(name, replicas=replicas, consistency="eventual")
                for host in (writer, reader)
            )
            for number in self.rounds:
                assert await seen.get(f"strong {number}", level="linearizable") == number
                assert await seen.get(f"deleted {number}") is None
                found = {await seen.get(f"{number}/{key}") for key in range(KEYS)}
                assert found - {number} <= (set() if number in kept else {None}), (name, number)
            assert set(kept) <= set(await seen.or_set("rounds").value()) <= set(self.rounds)
            events = [event.value for event in await seen.events("log").read()]
            assert [number for number in events if number in kept] == kept
            count = await seen.pn_counter("count").value()
            assert len(kept) <= count <= len(self.rounds)

            async with writer.session() as session:
                for key in range(KEYS):
                    await store.put(f"{now}/{key}", now, wait_for=wait_for, session=session)
                assert await store.get(f"{now}/0", level="session", session=session) == now
            await store.put(f"strong {now}", now, consistency="strong")
            await store.put(f"deleted {now}", now)
            await store.delete(f"deleted {now}", wait_for=wait_for)
            await store.or_set("rounds").add(now, wait_for=wait_for)
            await store.pn_counter("count").increment(1, wait_for=wait_for)
            await store.events("log").append(now, wait_for=wait_for)
            await eventually(seen.pn_counter("count").value, count + 1)

    async def _agents(self, writer, reader, now, size):
        for number in range(4):
            account = reader.agents.get(Account, f"account:{number}").options(retry=AGAIN)
            strong, eventual, reminders = await account.look()
            assert strong == self.rounds
            assert set(self._kept(3)) <= set(eventual) <= set(self.rounds)
            assert reminders == sorted(f"later {number}" for number in self.rounds)
            await account.add(now)
        alarm = writer.agents.get(Account, "alarm").options(retry=AGAIN)
        await alarm.remind_soon(now)
        await eventually(lambda: alarm.notes("reminded"), [*self.rounds, now])

    async def _work(self, writer, reader, now, size):
        clerk = writer.agents.get(Account, "clerk")
        notes = clerk.options(retry=AGAIN).notes
        await writer.runs.start(clerk.approve(now), request_id=f"run {now}")
        await writer.queue("jobs").put(now, request_id=f"job {now}")
        if self.rounds:  # finish what the last round left open
            last = self.rounds[-1]
            run = reader.runs.get(f"run {last}")
            await run.send("answer", now)
            assert await run == now
            async for job in reader.queue("jobs").take(ttl=60):
                assert job.value == last
                await job.done(now)
                break
        else:
            await writer.runs.schedule("often", writer.agents.get(Account, "clock").tick(), every=1)
        await eventually(lambda: notes("asked"), [*self.rounds, now])
        clock = reader.agents.get(Account, "clock").options(retry=AGAIN)
        before = len(await clock.notes("ticks"))

        async def has_ticked():
            return len(await clock.notes("ticks")) > before

        await eventually(has_ticked, True)

    async def _topics(self, writer, reader, now, size):
        every = [*self.rounds, now]
        await writer.topic("orders").publish("paid.ann", now, consistency="strong")
        await writer.topic("orders").publish("note", now, wait_for=size, consistency="eventual")
        for pattern in ("paid.*", "note"):
            watch = reader.topic("orders").watch(pattern, after=0)
            assert [(await anext(watch)).value for _ in every] == every
        billing = reader.topic("orders").watch("paid.*", group="billing", after=0)
        assert (await anext(billing)).value == now
        await billing.done()
        account = reader.agents.get(Account, "account:ann").options(retry=AGAIN)
        await eventually(lambda: account.notes("paid"), every)

    async def _guards(self, writer, reader, now, size):
        await writer.limit("api", 1000, per=1).take(3)
        await reader.limit("api").take(3)
        for number in self.rounds:
            assert await reader.breaker(f"breaker {number}").state() == "open"
        with pytest.raises(OSError, match="down"):
            async with writer.breaker(f"breaker {now}", failures=1, rest=3600):
                raise OSError("down")
        await eventually(reader.breaker(f"breaker {now}").state, "open")
