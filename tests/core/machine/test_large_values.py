"""The state machine keeps an upload exactly while a row holds it, and for a grace period."""

from collections import Counter
from random import Random

import pytest

from quorate.core.errors import UsageError
from quorate.core.machine import commands as c
from quorate.core.machine import kv, limits, results, timestamped_records
from quorate.core.machine.large_values import LargeValues, reference_to, references_in
from quorate.core.machine.store import KV, LARGE
from tests.core.machine.harness import MachineHarness, replay

LEASE = 7


def started():
    harness = MachineHarness()
    harness.run(c.tick(1, 1, 1000, 0, 7), c.lease_grant(1000, LEASE))
    return harness


def wait(harness, ms):
    harness.do(c.tick(1, 1, harness.machine.time.ms + ms, 0))


def upload(harness, number, chunks=2, sent=None):
    id_ = number.to_bytes(limits.UPLOAD_ID_BYTES)
    positions = range(chunks) if sent is None else sent
    harness.run(*(c.put_chunk(id_, chunks, at, b"%d." % at) for at in positions))
    return reference_to(id_, chunks, 2 * chunks, number.to_bytes(32))


def test_a_write_needs_every_chunk_and_a_rejection_is_not_remembered():
    harness = started()
    reference = upload(harness, 1, 3, sent=(2, 0, 0))
    write = c.once(bytes(16), 0, c.with_uploads([reference], c.put("k", reference)))
    assert harness.do(write) == results.UPLOAD_GONE and harness.machine.kv_get("k") is None
    upload(harness, 1, 3, sent=(1,))
    assert not results.is_failed(harness.do(write))
    assert harness.machine.large_value(reference) == b"0.1.2."


def test_an_upload_expires_unless_it_is_held():
    harness = started()
    unused, held = upload(harness, 1), upload(harness, 2)
    harness.do(c.put("k", held))
    wait(harness, limits.UPLOAD_KEPT_MS - 1)
    assert harness.machine.large_value(unused)
    wait(harness, 1)
    assert harness.do(c.with_uploads([unused], c.put("k", unused))) == results.UPLOAD_GONE
    assert harness.machine.next_deadline_ms() is None
    harness.do(c.delete("k"))
    wait(harness, limits.RELEASED_KEPT_MS - 1)
    assert harness.machine.large_value(held)
    wait(harness, 1)
    assert not harness.store.tables[LARGE]


def test_a_tick_deletes_a_bounded_batch():
    harness = started()
    for number in range(5):
        upload(harness, number, limits.COLLECTED_CHUNKS_MAX // 2)
    for left in (3, 1, 0):
        wait(harness, limits.UPLOAD_KEPT_MS)
        assert harness.machine.statistics()["large_values"] == left


@pytest.mark.parametrize(
    "command",
    [
        c.put_chunk(b"short", 1, 0, b""),
        c.put_chunk(bytes(16), 1, 1, b""),
        c.put_chunk(bytes(16), limits.UPLOAD_CHUNKS_MAX + 1, 0, b""),
        c.put_chunk(bytes(16), 1, 0, bytes(limits.CHUNK_BYTES_MAX + 1)),
        c.with_uploads([b"other"], c.put("k", b"")),
        c.with_uploads([reference_to(b"", 1, 1, b"")], c.put("", b"")),
        c.with_uploads([reference_to(b"", 1, 1, b"")], c.close_session()),
        c.with_uploads([reference_to(b"", 1, 1, b"")], ([],)),
    ],
    ids=range(8),
)
def test_bad_commands_are_rejected(command):
    with pytest.raises(UsageError):
        c.validate(command)
    assert started().do(command) == results.MALFORMED


def random_history(seed):
    rng, harness, references = Random(seed), started(), []

    def key():
        return rng.choice("abcdef")

    def value():
        some = rng.choices(references[-4:], k=rng.choice((0, 1, 1, 2))) if references else []
        return rng.choice((b"", b"around")).join([b"", *some, b""])

    for step in range(120):
        if rng.random() < 0.2:
            references.append(upload(harness, step))
        ways = (
            [c.put(key(), value(), rng.choice((0, 0, LEASE, (50_000, 0))))],
            [c.put(key(), rng.choice((b"", value()))) for _ in range(8)],
            [c.put(key(), b"") for _ in range(8)],
            [c.put_stamped(key(), rng.choice((None, value())), 1, "") for _ in range(8)],
            [c.put_stamped(key(), value(), 1, "") for _ in range(8)],
            [c.txn((), [c.put(key(), value()), c.delete(key())])],
            [c.compare_and_set(key(), value(), operand=rng.randrange(3))],
            [c.delete_prefix(key())],
            [c.lease_revoke(LEASE), c.lease_grant(1000, LEASE)],
        )
        stored = {one for one in references if harness.machine.large_value(one)}
        harness.run(*rng.choice(ways))
        if rng.random() < 0.3:
            wait(harness, rng.choice((10_000, 100_000)))
        if rng.random() < 0.1:
            harness.restart()
        rows = harness.store.tables[KV].values()
        held = Counter(one for row in rows for one in references_in(row) if one in stored)
        assert all(map(harness.machine.large_value, held)), "a value was lost"
    harness.do(c.delete_prefix(""))
    for _ in range(2):
        wait(harness, limits.UPLOAD_KEPT_MS)
    assert not harness.store.tables[LARGE], "chunks were left"
    assert harness.machine.statistics()["large_values"] == 0
    assert replay(harness.log).machine.digest == harness.machine.digest


@pytest.mark.parametrize("seed", range(8))
def test_every_kind_of_write_holds_and_releases(seed):
    random_history(seed)


REPLACE = LargeValues.replace


@pytest.mark.parametrize(
    ("where", "name", "bug"),
    [
        (LargeValues, "replace", lambda self, old, new: REPLACE(self, b"", new)),
        (LargeValues, "replace", lambda self, old, new: REPLACE(self, old, b"")),
        (kv, "has_references", lambda rows: False),
        (timestamped_records, "has_references", lambda rows: False),
    ],
    ids=["never released", "never held", "batched puts", "batched stamped puts"],
)
def test_injected_bugs_are_found(monkeypatch, where, name, bug):
    monkeypatch.setattr(where, name, bug)
    with pytest.raises(AssertionError, match=r"a value was lost|chunks were left"):
        for seed in range(8):
            random_history(seed)
