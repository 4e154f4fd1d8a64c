"""The cache and the work of one callback are bounded by the size of the states. Work is counted."""

import asyncio
import gc
import tracemalloc
from collections import Counter
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency import crdt
from quorate.consistency.crdt import sequences
from quorate.consistency.merkle import hashing, steps
from quorate.consistency.replica import incoming, key_states
from quorate.consistency.replica.definitions import ReplicaConfig, StoreDef
from quorate.consistency.replica.key_states import StateCache
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import CrdtState, flat
from quorate.core.errors import Stopped
from quorate.core.values import codec
from tests.consistency.merkle.support import Split
from tests.consistency.replica.replica_tools import ReplicaCluster
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

BUDGET_BYTES = 400_000
TEXTS, CHARACTERS = 40, 600
FILLS = {
    "small values": (1000, lambda r, store, key: r.put(store, key, b"\1")),
    "large values": (20, lambda r, store, key: r.put(store, key, bytes(40_000))),
    "texts": (15, lambda r, store, key: r.operate(store, key, "sequence", "insert", [0, [1] * 99])),
    "sets": (15, lambda r, s, key: [r.operate(s, key, "or_set", "add", [n]) for n in range(99)]),
    "maps": (
        15,
        lambda r, store, key: [
            r.operate(store, key, "or_map", "update", [str(n), "lww_register", "set", [n]])
            for n in range(30)
        ],
    ),
}


def heap_after_reads(shape):
    """Return the memory that reading every key of two stores leaves, as a share of the budget."""
    keys, fill = FILLS[shape]
    config = ReplicaConfig(cache_bytes_max=BUDGET_BYTES)
    town = ReplicaCluster("a", definitions=(StoreDef("s"), StoreDef("t")), config=config)
    names = [(store, f"k{number}") for store in "st" for number in range(keys)]
    for store, key in names:
        fill(town["a"].replica, store, key)
    town.pass_time(6)
    replica = town["a"].replica
    assert replica.key_states.cache.size_bytes <= BUDGET_BYTES, "a flush trims the cache"
    for store, key in names:
        replica.key_states.cache.evict(replica.key_states.stores[store], key)
    gc.collect()  # it empties the free lists, whose reuse is not traced
    tracemalloc.start()
    try:
        assert all(replica.read(store, key) for store, key in names)
        replica.key_states.disk._clean["keys"].clear()  # it has its own limit
        gc.collect()
        return tracemalloc.get_traced_memory()[0] / BUDGET_BYTES
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("shape", FILLS)
def test_all_stores_share_one_budget_that_bounds_the_heap(shape):
    assert 0.5 < heap_after_reads(shape) < 1.4


def test_a_budget_that_ignores_decoded_items_is_exceeded(monkeypatch):
    monkeypatch.setattr(sequences.Sequence, "heap_bytes", lambda _: 0)
    assert heap_after_reads("texts") > 1.4


@pytest.mark.parametrize("has_bug", [False, True])
def test_an_unsynced_state_is_not_evicted(has_bug):
    town = ReplicaCluster("a", config=ReplicaConfig(cache_bytes_max=1))
    town.pass_time(1)
    replica = town["a"].replica
    cache: StateCache = replica.key_states.cache
    if has_bug:
        cache._log = None
    for key in "xy":
        town["a"].put(key, 1)
    replica.settle()
    cache.trim()
    assert (replica.read("s", "x").lsn > replica.synced_lsn) != has_bug


@pytest.fixture
def work(monkeypatch):
    """Counts the texts that are encoded and decoded. A slice has room for three."""
    counts = Counter()

    def counted(name):
        plain = getattr(sequences, name)

        def wrapper(*args):
            result = list(plain(*args))
            counts[name] += len(args[0] if name == "write_items" else result) >= CHARACTERS
            return result

        monkeypatch.setattr(sequences, name, wrapper)

    counted("write_items")
    counted("read_items")
    for module in (key_states, incoming):
        monkeypatch.setattr(module, "SLICE_HEAP_BYTES", 1000 * CHARACTERS)
    return counts


def edit(place, characters=1):
    for number in range(TEXTS):
        place.replica.operate("s", f"text{number}", "sequence", "insert", [0, ["x"] * characters])


def measure(town, work, seconds, is_done=lambda: False):
    """Return the most texts that one callback handles, and the totals."""
    work.clear()
    sums = [0]

    def after_callback():
        sums.append(work.total())
        return is_done()

    town.queue.run_until(town.queue.now + seconds, after_callback)
    return max(b - a for a, b in pairwise(sums)), work.copy()


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_save_is_sliced_and_encodes_each_text_once(work, monkeypatch, has_bug):
    town = ReplicaCluster("a", "b")
    town.pass_time(1)
    edit(town["a"], CHARACTERS)
    town.pass_time(6)
    if has_bug:
        monkeypatch.setattr(key_states, "SLICE_HEAP_BYTES", 1 << 40)
    edit(town["a"])
    most, total = measure(town, work, 6)
    assert most == (TEXTS if has_bug else 3)
    assert +total == {"write_items": 2 * TEXTS}


@pytest.mark.parametrize("has_bug", [False, True])
def test_the_snapshot_of_a_backup_is_sliced_and_has_the_latest_edit(work, monkeypatch, has_bug):
    town = ReplicaCluster("a")
    town.pass_time(1)
    edit(town["a"], CHARACTERS)
    town.pass_time(6)
    if has_bug:
        monkeypatch.setattr(key_states, "SLICE_HEAP_BYTES", 1 << 40)
    replica, outcomes = town["a"].replica, []
    edit(town["a"])

    def back_up():
        replica.flusher.at_once(outcomes.append)
        replica.operate("s", "text0", "sequence", "insert", [0, ["z"]])

    replica.flusher.scheduler.call_soon(back_up)
    most, _ = measure(town, work, 1, lambda: bool(outcomes))
    assert outcomes == [None] and (most >= TEXTS) == has_bug
    assert has_bug or (most <= 4 and not replica.key_states.unsettled_keys)


def test_a_stop_fails_a_snapshot_that_is_being_prepared(work):
    town = ReplicaCluster("a")
    town.pass_time(1)
    edit(town["a"], CHARACTERS)
    flusher, outcomes = town["a"].replica.flusher, []
    flusher.at_once(outcomes.append)
    flusher.stop()
    town.pass_time(1)
    assert [type(outcome) for outcome in outcomes] == [Stopped]


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_replica_loads_evicted_texts_in_slices_and_keeps_the_order(work, monkeypatch, has_bug):
    town = ReplicaCluster("a", "b", config=ReplicaConfig(cache_bytes_max=1))
    town.pass_time(1)
    edit(town["a"], CHARACTERS)
    town.pass_time(6)
    if has_bug:
        monkeypatch.setattr(incoming, "SLICE_HEAP_BYTES", 1 << 40)
    for _ in range(2):
        edit(town["a"])
        town["a"].replica.writer.close_batch()
    most, total = measure(town, work, 1)
    assert (most <= 3) != has_bug
    assert total["read_items"] <= TEXTS
    assert all(len(town["b"].get(f"text{n}")) == CHARACTERS + 2 for n in range(TEXTS))
    assert town["b"].replica.incoming.statistics()["gaps"] == 0


def test_paused_pushes_can_be_finished_at_once(work):
    town = ReplicaCluster("a", "b", config=ReplicaConfig(cache_bytes_max=1))
    town.pass_time(1)
    edit(town["a"], CHARACTERS)
    town.pass_time(6)
    edit(town["a"])
    measure(town, work, 1, work.total)
    replica, writer = town["b"].replica, town["a"].replica
    assert replica.progress.seen[writer.actor] < writer.head
    replica.incoming.finish_pushes()
    assert replica.progress.seen[writer.actor] == writer.head


@pytest.mark.parametrize("writer", "ab")
@pytest.mark.parametrize("has_bug", [False, True])
def test_an_exchange_sends_few_texts_in_a_message(work, monkeypatch, writer, has_bug):
    if has_bug:
        monkeypatch.setattr(steps, "CRDT_WEIGHT", 1)
    split, reports = Split(), []
    split.town.part("a", "b")
    edit(split.town[writer], CHARACTERS)
    split.exchanges["a"].start("b", ["s"], range(256), reports.append)
    most, _ = measure(split.town, work, 60, lambda: bool(reports))
    assert reports[0].complete and reports[0].keys_sent + reports[0].keys_received == TEXTS
    assert (most <= TEXTS // 2) != has_bug


@pytest.mark.parametrize("has_bug", [False, True])
def test_hashing_ends_in_slices_while_people_type(work, monkeypatch, has_bug):
    monkeypatch.setattr(hashing, "FOLLOWING_MAX_TURNS", 99 if has_bug else 2)
    monkeypatch.setattr(hashing, "SETTLING_MAX_TURNS", 20)
    town, covered = ReplicaCluster("a"), []
    place = town["a"]
    town.pass_time(1)
    edit(place, CHARACTERS)
    town.pass_time(0.1)
    before = dict(place.replica.applied)
    hashing.TreeHasher(place.replica, place.incarnation, lambda: True).then(["s"], covered.append)
    most, _ = measure(town, work, 1, lambda: edit(place) or bool(covered))
    assert (most <= 3) != has_bug
    assert covered[0][place.replica.actor] >= before[place.replica.actor]


@given(st.lists(st.tuples(st.integers(1, 3), st.sampled_from("isd"), st.integers(0, 9))))
def test_a_sequence_keeps_the_digest_of_earlier_releases(edits):
    text = crdt.new("sequence")
    for seq, (actor, op, index) in enumerate(edits, 1):
        size = len(text.order)
        if op == "i" or not size:
            text.operate("insert", [index % (size + 1), ["x"]], 7 * actor, seq, seq)
        else:
            name, args = ("set", [index % size, "y"]) if op == "s" else ("delete", [index % size])
            text.operate(name, args, 7 * actor, seq, seq)
    if 7 not in text.dots:
        text.context.spans.pop(7, None)  # its runs may remain, as in a delta
    state = CrdtState(text, 1)
    highs = flat({actor: text.context.high(actor) for actor in text.context.spans})
    assert state.encode() == (codec.dumps([text.essence(), highs]), codec.dumps(state.wire()))


async def most_encoded_in_a_callback(monkeypatch, hosts):
    async with VirtualCluster.local(hosts) as cluster:
        store = cluster.hosts["a"].store("documents")
        documents = [store.sequence(f"document{number}") for number in range(TEXTS)]
        for document in documents:
            await document.insert(0, *"x" * CHARACTERS)
        await pause(20)
        callbacks, encode = Counter(), CrdtState.encode

        def counted(state):
            callbacks[cluster.world.queue.count] += 1
            return encode(state)

        monkeypatch.setattr(CrdtState, "encode", counted)
        for _ in range(4):
            await asyncio.gather(*(document.insert(0, "y") for document in documents))
            await pause(3)
        return max(callbacks.values())


@pytest.mark.parametrize(("hosts", "has_bug"), [(3, False), (5, False), (5, True)])
def test_the_search_for_keys_of_other_owners_encodes_no_own_key(work, monkeypatch, hosts, has_bug):
    if has_bug:
        monkeypatch.setattr(StoreReplica, "settle_partitions", lambda replica, *_: replica.settle())
    assert (run_scenario(most_encoded_in_a_callback(monkeypatch, hosts)) <= 3) != has_bug
