"""Applies a log to an empty state machine. It runs on every release.

Usage: `apply_log.py FILE`, which replaces the entries in the CBOR file by their outcome.
"""

import runpy
import sys
from pathlib import Path
from zlib import crc32

# The releases have the codec in different packages.
from quorate.core.machine.machine import Machine, codec

# The first releases have no such store, and `tests` names their own package.
DictStore = runpy.run_path(Path(__file__).parents[1] / "core/machine/dict_store.py")["DictStore"]
COMPARED_TABLES = ("kv", "tombstones", "jobs", "requests")


def outcome_of(entries):
    """Return the results and the rows that the entries give, with checksums for large values."""
    store = DictStore()
    machine = Machine(store)
    results = [
        _shortened(codec.dumps(machine.apply(index, 1, [batch])))
        for index, batch in enumerate(entries, 1)
    ]
    machine.before_flush()
    rows = {
        table: {key: _shortened(row) for key, row in store.tables.get(table, {}).items()}
        for table in COMPARED_TABLES
    }
    return {"results": results, "digest": machine.digest, **rows}


def _shortened(data):
    return data if len(data) < 1000 else crc32(data)


if __name__ == "__main__":
    import quorate.core.machine

    assert Path(quorate.core.machine.__file__).is_relative_to(Path.cwd()), "the wrong tree"
    file = Path(sys.argv[1])
    file.write_bytes(codec.dumps(outcome_of(codec.loads(file.read_bytes()))))
