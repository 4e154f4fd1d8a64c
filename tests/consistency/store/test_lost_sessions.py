"""A session whose write died with a removed host fails once and is usable afterwards."""

import pytest

from quorate import SessionLost, StaleReplica
from quorate.consistency.guarantees.session import Session
from quorate.hosts.operations.problems import problem
from tests.consistency.store.sides import isolate, key_owned, pass_time, running
from tests.scenarios import run_scenario


async def write_dies_with_its_host(size):
    async with running(size) as (cluster, stores):
        a, b, store = cluster.hosts["a"], cluster.hosts["b"], stores["b"]
        key = key_owned(cluster, by="a", not_by="b" * (size > 3))
        async with a.session() as session:
            await stores["a"].put(key, "kept", session=session, wait_for=3)
            safe = session.token
            await isolate(cluster, "a")
            await stores["a"].put(key, "lost", session=session)
            token = session.token
        await cluster.kill("a")
        with pytest.raises(StaleReplica):  # it is still a member, and may come back
            await store.get(key, session=b.session(token), timeout=1)
        await b.members.remove("a", force=True)
        await pass_time(1)
        assert await store.get(key, session=b.session(safe)) == "kept"
        for call in (
            lambda session: store.get(key, session=session),
            lambda session: store.put("other", 1, session=session),
            lambda session: store.pn_counter("count").increment(session=session),
            lambda session: b.topic("news").publish("s", 1, session=session),
        ):
            session = b.session(token)
            with pytest.raises(SessionLost, match=r"host: a.*repeat") as raised:
                await call(session)
            await call(session)
            assert await store.get(key, session=session) == "kept"
        assert await store.pn_counter("count").value(session=session) == 1
        repaired = cluster.hosts["c"].session(raised.value.session_token)
        assert await stores["c"].get(key, session=repaired) == "kept"
        assert problem(raised.value)["session_token"]


@pytest.mark.parametrize("size", [3, 5])
def test_the_session_fails_once(size):
    run_scenario(write_dies_with_its_host(size))


def test_a_session_that_keeps_its_lost_write_is_caught(monkeypatch):
    monkeypatch.setattr(Session, "rewind", lambda self, surviving: None)
    with pytest.raises(SessionLost):
        run_scenario(write_dies_with_its_host(3))
