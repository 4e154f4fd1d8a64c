"""Host load is measured, smoothed and published, and expires without updates."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.bench.guard.virtual_loop import LoopClock
from quorate.core.values import codec
from quorate.core.wire.frames import ProtocolError
from quorate.hosts.agents.model.context import LoadSample
from quorate.hosts.agents.placement.host_views import STALE_S
from quorate.hosts.agents.placement.load import FIELDS, TYPE, LoadMeter, SystemProbe
from tests.core.group.virtual import run_virtual
from tests.hosts.agents.placement.fake_cluster import IDLE, PlacementCluster, run_on_fakes

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run_on_fakes)]

BUSY = IDLE._replace(cpu_machine=0.9, memory=0.6)


def load(harness: PlacementCluster, of: str, at: str = "a") -> Any:
    return harness.sites[at].placement.meter.load(of)


async def test_everybody_hears_of_everybody_within_a_second(harness: PlacementCluster, /) -> None:
    harness.sites["b"].reading = BUSY
    await harness.pass_time(6)
    for at in harness.sites:
        assert load(harness, "b", at).cpu == pytest.approx(0.9, abs=0.06)
        assert load(harness, "a", at).cpu < 0.01
        assert load(harness, "c", at).age_s <= 1.01


async def test_load_is_reported_to_each_peer_once_a_second(harness: PlacementCluster, /) -> None:
    await harness.pass_time(10.5)
    messages = [message for message in harness.said if message["type"] == TYPE]
    assert len(messages) == 3 * 2 * 11
    size = len(codec.encode_value(messages[0]))
    assert size < 120, "gossip of the load is small"


async def test_one_figure_alone_says_little(harness: PlacementCluster, /) -> None:
    """A one-second spike does not change placement."""

    await harness.pass_time(3.5)
    harness.sites["b"].reading = BUSY
    await harness.pass_time(1)
    assert 0.3 < load(harness, "b").cpu < 0.5
    harness.sites["b"].reading = IDLE
    await harness.pass_time(4)
    assert load(harness, "b").cpu < 0.1


async def test_the_busiest_core_counts_since_a_host_has_only_one(
    harness: PlacementCluster, /
) -> None:
    harness.sites["b"].reading = IDLE._replace(cpu_machine=0.25, cpu_process=1.0)
    await harness.pass_time(8)
    assert load(harness, "b").cpu > 0.95


async def test_a_host_that_says_nothing_more_counts_as_unknown(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.pass_time(2)
    before = {shown["id"]: shown["weight"] for shown in harness.sites["a"].shown()}
    harness.mini.cut("b")
    await harness.pass_time(STALE_S + 1)
    assert not load(harness, "b").known
    after = {shown["id"]: shown["weight"] for shown in harness.sites["a"].shown()}
    assert after["b"] < 0.5 * before["b"] and after["c"] == before["c"]


async def test_memory_and_cores_of_the_machine_are_what_there_is_unless_the_host_says_less(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b")
    await harness.join("c", capacity={"memory_mb": 100})
    await harness.pass_time(1.2)
    shown = {one["id"]: one["capacity"] for one in harness.sites["a"].shown()}
    assert shown["b"] == {"memory_mb": 8000, "cpu": 4}
    assert shown["c"] == {"memory_mb": 100, "cpu": 4}
    await harness.begin([f"x{at}" for at in range(6)], resources={"memory_mb": 2500})
    assert harness.numbers() == {"a": 3, "b": 3}


@pytest.mark.runner(run=run_virtual)
async def test_the_meter_forgets_who_is_no_member_and_hears_nobody_else() -> None:
    loop = asyncio.get_running_loop()
    members = ["a", "b"]
    context = SimpleNamespace(
        host_id="a",
        group=SimpleNamespace(clock=LoopClock(loop), scheduler=loop),
        send=lambda peer, message, lane: False,
        members=lambda: tuple(members),
    )
    meter = LoadMeter(context, lambda: IDLE)
    meter.start()
    message = meter.message()
    meter.on_message("b", message)
    meter.on_message("stranger", message)
    assert meter.load("b") is not None and meter.load("stranger") is None
    members.remove("b")
    done = loop.create_future()
    loop.call_later(1.5, done.set_result, None)
    await done
    assert meter.load("b") is None
    meter.stop()


@pytest.mark.runner(run=run_virtual)
async def test_a_loop_that_is_late_is_seen_and_soon_forgotten() -> None:
    loop: Any = asyncio.get_running_loop()
    context = SimpleNamespace(
        host_id="a",
        group=SimpleNamespace(clock=LoopClock(loop), scheduler=loop),
        send=lambda peer, message, lane: True,
        members=lambda: ("a",),
    )
    meter = LoadMeter(context, lambda: IDLE)
    meter.start()

    def hog() -> None:
        loop._virtual_now += 0.8  # a callback that takes this long

    async def wait(seconds: float) -> None:
        done = loop.create_future()
        loop.call_later(seconds, done.set_result, None)
        await done

    loop.call_later(0.55, hog)
    await wait(1.6)
    assert meter.statistics()["lag_s"] > 0.3
    await wait(5)
    assert meter.statistics()["lag_s"] < 0.02
    meter.stop()


@pytest.mark.parametrize("field", FIELDS)
@pytest.mark.parametrize("value", [None, -1, 0.5, "much", True, 1 << 60])
@pytest.mark.runner("ab", run=run_on_fakes)
async def test_malformed_gossip_is_refused(
    harness: PlacementCluster, /, field: str, value: Any
) -> None:
    meter = harness.sites["a"].placement.meter
    message = {**harness.sites["b"].placement.meter.message(), field: value}
    with pytest.raises(ProtocolError):
        meter.on_message("b", message)


def test_this_machine_can_be_looked_at() -> None:
    probe = SystemProbe()
    first = probe()
    assert isinstance(first, LoadSample)
    assert first.cores >= 1 and first.memory_mb > 100 and 1 < first.process_mb < first.memory_mb
    sum(at * at for at in range(400_000))
    second = probe()
    assert 0 < second.cpu_process <= 1 and 0 <= second.cpu_machine <= 1 and 0 < second.memory <= 1
