"""Power lost at any moment of any commit, over real LMDB files: a replica reopens with every update
it acknowledged, whether the log's commit or the states' was cut.

The images come from `tests/core/storage/crash_images.py`: what the order of LMDB's writes allows a
disk to keep of one commit.
"""

import os
import random
from pathlib import Path

import pytest

from quorate.core.errors import CorruptStorage
from quorate.core.storage.folder import DATA_FILE
from quorate.core.values import codec
from tests.consistency.replica.support import Opened, Values, found_in
from tests.core.storage.crash_images import Moment, crash_images, record_commits

pytestmark = pytest.mark.slow

TURNS = 40
IMAGES_PER_COMMIT = 80 if os.environ.get("QUORATE_SOAK") == "1" else 8


def some_updates(opened: Opened, rng: random.Random) -> None:
    """One turn of a busy host, until its disk has it."""
    replica = opened.replica
    for _ in range(rng.randrange(1, 8)):
        key = f"k{rng.randrange(25)}"
        gone = rng.random() < 0.2
        replica.put("s", key, None if gone else codec.encode_value(rng.randbytes(200)))
        replica.operate("s", "count", "pn_counter", "increment", [1])
    opened.owner.run_until(lambda: opened.hooks.seq >= replica.head)


def flush(opened: Opened) -> None:
    outcomes: list[Exception | None] = []
    opened.replica.flush(outcomes.append)
    opened.owner.run_until(lambda: bool(outcomes))
    assert outcomes == [None]


def found_after(folder: Path, log: bytes, state: bytes) -> Values:
    """What a replica finds that reopens with these files."""
    (folder / "log" / DATA_FILE).write_bytes(log)
    (folder / "state" / DATA_FILE).write_bytes(state)
    return found_in(folder)


def test_every_acknowledged_update_is_in_the_log(tmp_path: Path) -> None:
    rng = random.Random(11)
    folder = tmp_path / "host"
    opened = Opened(folder)
    never_flushed = (folder / "state" / DATA_FILE).read_bytes()
    seen = [opened.values()]

    def step() -> None:
        some_updates(opened, rng)
        seen.append(opened.values())

    diffs = record_commits(folder / "log" / DATA_FILE, [step] * TURNS)
    opened.close()
    images = 0
    for number, diff in enumerate(diffs):
        known: dict[bytes, Values] = {}  # several moments may leave the same file
        for image in crash_images(diff, number, IMAGES_PER_COMMIT, rng):
            if image.data not in known:
                known[image.data] = found_after(folder, image.data, never_flushed)
            found = known[image.data]
            old, new = seen[image.commit], seen[image.commit + 1]
            allowed = (found == new and image.may_hold_new) or (found == old and image.may_hold_old)
            assert allowed, (number, image.moment)
            images += 1
    assert images >= TURNS * IMAGES_PER_COMMIT / 2


def test_states_cut_off_in_a_flush_are_made_whole_by_the_log(tmp_path: Path) -> None:
    rng = random.Random(12)
    folder = tmp_path / "host"
    opened = Opened(folder)
    logs: list[bytes] = []
    seen: list[Values] = []

    def step() -> None:
        some_updates(opened, rng)
        flush(opened)
        logs.append((folder / "log" / DATA_FILE).read_bytes())
        seen.append(opened.values())

    diffs = record_commits(folder / "state" / DATA_FILE, [step] * (TURNS // 2))
    opened.close()
    for number, diff in enumerate(diffs):
        for data, moment in {
            image.data: image.moment for image in crash_images(diff, number, IMAGES_PER_COMMIT, rng)
        }.items():
            found = found_after(folder, logs[number], data)
            assert found == seen[number], (number, moment)


def test_an_acknowledgement_before_the_sync_is_caught(tmp_path: Path) -> None:
    """Injected bug: the same images, with the claim that the commit had completed."""
    rng = random.Random(13)
    folder = tmp_path / "host"
    opened = Opened(folder)
    never_flushed = (folder / "state" / DATA_FILE).read_bytes()
    seen = [opened.values()]

    def step() -> None:
        some_updates(opened, rng)
        seen.append(opened.values())

    diffs = record_commits(folder / "log" / DATA_FILE, [step] * 5)
    opened.close()
    caught = 0
    for number, diff in enumerate(diffs):
        for image in crash_images(diff, number, 5, rng):
            if image.moment is Moment.BEFORE_SYNC:
                found = found_after(folder, image.data, never_flushed)
                caught += found != seen[image.commit + 1]
    assert caught >= 5


@pytest.mark.parametrize("damage", ["state", "log"])
def test_a_damaged_record_is_an_error_not_a_value(tmp_path: Path, damage: str) -> None:
    folder = tmp_path / "host"
    opened = Opened(folder)
    opened.replica.put("s", "k", codec.encode_value("x" * 3000))
    opened.owner.run_until(lambda: opened.hooks.seq >= 1)
    if damage == "state":
        flush(opened)
    opened.close()
    path = folder / damage / DATA_FILE
    data = bytearray(path.read_bytes())
    at = data.index(b"x" * 100)
    while (at := data.find(b"x" * 100, at)) >= 0:
        data[at + 50] ^= 1
        at += 3000
    path.write_bytes(bytes(data))
    with pytest.raises(CorruptStorage):
        found_in(folder)
