"""Eventual topic messages do not wait for an earlier message that a recovery has lost."""

import quorate
from quorate.core.machine.machine import Machine
from quorate.hosts.topics import unsequenced
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

SETTINGS = {**FAST, "timeout_s": 30, "stop_timeout_s": 1, "drain_timeout_s": 0.5}


async def messages_after_recovery(folder, monkeypatch):
    """The survivor has the delete of the first message, but not the entry with its position."""

    async def never(self, name):
        """Positions that the other hosts assign do not reach the survivor."""

    monkeypatch.setattr(unsequenced, "STRANDED_S", 0.02)
    async with quorate.Cluster.local(3, folder=folder, **SETTINGS) as cluster:
        a = cluster.hosts["a"]
        with monkeypatch.context() as patch:
            patch.setattr(unsequenced.UnsequencedMessages, "_place", never)
            for value in ("lost", "second", "third"):
                await a.topic("news").publish("item", value, consistency="eventual")
            (first,) = [
                key
                for key in a.runtime.stores.replica.keys(unsequenced.STORE)
                if key.endswith(".1")
            ]
            a.runtime.stores.replica.put(unsequenced.STORE, first, None)
            await cluster.stop()
        quorate.recover(folder / "a")
        a = await cluster.restart("a")
        await a.ready(30)
        topic = a.topic("news")
        placements, place = [], unsequenced.UnsequencedMessages._place

        async def counted(self, name):
            await place(self, name)
            placements.append(name)

        monkeypatch.setattr(unsequenced.UnsequencedMessages, "_place", counted)
        await topic.publish("item", "new")
        await until(lambda: len(placements) >= 10 or not a.runtime.topics.unsequenced.strands)
        size = (await topic.info())["messages"]
        watch = topic.watch(after=0)
        return {(await anext(watch)).value for _ in range(size)}


def test_later_messages_get_their_positions(tmp_path, monkeypatch):
    assert run_real(messages_after_recovery(tmp_path, monkeypatch)) == {"second", "third", "new"}


def test_injected_bug_the_gap_is_never_skipped(tmp_path, monkeypatch):
    monkeypatch.setattr(Machine, "first_revision", 0)
    assert run_real(messages_after_recovery(tmp_path, monkeypatch)) == {"new"}
