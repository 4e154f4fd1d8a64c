"""Storage scenarios under resource limits. Each runs in a child process, since limits are
permanent.

`python -m tests.core.storage.limited STORY FOLDER` prints what the store reported.
"""

import os
import resource
import sys
from pathlib import Path

from quorate.core.errors import QuorateError
from tests.core.storage.storage_tools import lmdb_bench

MIB = 1 << 20
UNPRIVILEGED = 65534


def say(outcome: object) -> None:
    print("ok" if outcome is None else f"{type(outcome).__name__}: {outcome}")


def limit(which: int, count: int) -> None:
    resource.setrlimit(which, (count, resource.getrlimit(which)[1]))


def addresses_in_use() -> int:
    return int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()


def opened_without_addresses(folder: Path) -> None:
    limit(resource.RLIMIT_AS, addresses_in_use() + 512 * MIB)
    try:
        lmdb_bench(folder, map_size_bytes=1024 * MIB)
    except QuorateError as error:
        say(error)


def grown_without_addresses(folder: Path) -> None:
    bench = lmdb_bench(folder, map_size_bytes=64 * MIB)
    limit(resource.RLIMIT_AS, addresses_in_use() + 96 * MIB)
    outcome, number = None, 0
    while outcome is None and number < 100:
        outcome = bench.write(**{f"{number:03}": bytes(MIB)})
        number += outcome is None
    say(outcome)
    print(len(bench.engine.scan("log")) == number > 20)
    bench.engine.close()


def file_limit(folder: Path) -> None:
    """The limit is not a multiple of the page size, so the kernel performs a short write."""
    bench = lmdb_bench(folder)
    say(bench.write(before=b"1"))
    limit(resource.RLIMIT_FSIZE, 1_000_001)
    outcome, number = None, 0
    while outcome is None and number < 100:
        outcome = bench.write(**{f"{number:03}": bytes(50_000)})
        number += outcome is None
    say(outcome)
    say(bench.write(again=bytes(50_000)))
    limit(resource.RLIMIT_FSIZE, resource.getrlimit(resource.RLIMIT_FSIZE)[1])
    say(bench.write(after=bytes(50_000)))
    print(len(bench.engine.scan("log")) == number + 2 > 10)
    bench.engine.close()


def of_another_user(folder: Path) -> None:
    list(folder.glob("*"))  # this imports lazily, and the other user may not read Python's files
    if os.geteuid() == 0:
        os.seteuid(UNPRIVILEGED)
    try:
        lmdb_bench(folder)
    except QuorateError as error:
        say(error)


SCENARIOS = (opened_without_addresses, grown_without_addresses, file_limit, of_another_user)

if __name__ == "__main__":
    {scenario.__name__: scenario for scenario in SCENARIOS}[sys.argv[1]](Path(sys.argv[2]))
