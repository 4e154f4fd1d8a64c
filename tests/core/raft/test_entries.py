"""The fast path that reads an entry's batch agrees with the decoder."""

import pytest

from quorate.core.raft.entries import batches_of, pack_batches
from quorate.core.values.codec import Malformed


@pytest.mark.parametrize("size", [0, 23, 24, 255, 256, 65_535, 65_536])
def test_batches_come_back_and_a_wrong_length_is_refused(size):
    for batches in ([b"x" * size], [b"x" * size] * 2):
        entry = pack_batches(batches)
        assert batches_of(entry) == batches
        for wrong in (entry[:-1], entry + b"x"):
            with pytest.raises(Malformed):
                batches_of(wrong)
