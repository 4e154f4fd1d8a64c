"""The crash record of a piece of work, and the rules that decide when it is isolated or fails.

The first crash leaves no record, because ordinary work does not record its start. Work that is
pending at a takeover does. A start under a lease that has since ended counts as one more crash,
unless its host has reported that it neither died nor froze. That report can come later, after a
network partition, and then cancels the crash.
"""

from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from quorate.core.machine.machine import Machine
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.values import codec
from quorate.hosts.agents.model.named_tuples import from_fields

CRASHES: Final = "quorate.crashes"
GIVEN_UP: Final = "given up"
"""The key that is written whenever some work is marked as failed."""
CRASHES_MIN: Final = 3
"""The lowest `crashes_max`: one crash without a record, one with, and one in isolation."""
ISOLATED_CRASHES_MAX: Final = 3
SHARED_CRASHES_MAX: Final = 20
"""Work that never gets to run in isolation is marked as failed after this many further crashes."""
WAIT_FIRST_S: Final = 2.0
WAIT_MAX_S: Final = 600.0


class CrashRecord(NamedTuple):
    """One piece of work of one agent."""

    agent: str
    life: int
    at_ms: int = 0
    crashes: int = 1
    """The number of host crashes during which it was running."""
    isolated: int = 0
    """The number of those crashes during which it ran in isolation."""
    lease: int = 0
    """The lease of the host on which it has started; 0 between attempts."""
    alone: bool = False
    """Whether it runs alone there."""
    counted: tuple[tuple[int, bool], ...] = ()
    """(lease, alone) for each recorded start that was counted as a crash."""

    def encode(self) -> bytes:
        return codec.dumps(list(self))

    def after_crash(self) -> CrashRecord:
        """Count the crash of the host on which it had started."""
        isolated = self.isolated + self.alone
        counted = (*self.counted, (self.lease, self.alone))
        return self._replace(
            crashes=self.crashes + 1, isolated=isolated, lease=0, alone=False, counted=counted
        )

    def without(self, survived: Callable[[int], bool]) -> CrashRecord:
        """Cancel the starts and crashes under the leases whose hosts have survived."""
        record = self._replace(lease=0, alone=False) if survived(self.lease) else self
        cancelled = [alone for lease, alone in self.counted if survived(lease)]
        return record._replace(
            crashes=self.crashes - len(cancelled),
            isolated=self.isolated - sum(cancelled),
            counted=tuple(start for start in self.counted if not survived(start[0])),
        )

    def excused(self, crashes_max: int) -> CrashRecord:
        """Forget the crashes in isolation, which work without a record may have caused."""
        crashes = min(self.crashes, _isolated_from(crashes_max))
        return self._replace(crashes=crashes, isolated=0, counted=())

    def must_run_alone(self, crashes_max: int) -> bool:
        return self.crashes >= _isolated_from(crashes_max)

    def is_given_up(self, crashes_max: int) -> bool:
        return (
            self.isolated >= crashes_max - _isolated_from(crashes_max)
            or self.crashes >= crashes_max + SHARED_CRASHES_MAX
        )

    def wait_max_s(self, crashes_max: int) -> float:
        """Return its wait for isolation, which doubles with each crash that proved nothing."""
        shared = max(0, self.crashes - self.isolated - _isolated_from(crashes_max))
        return min(WAIT_MAX_S, WAIT_FIRST_S * 2**shared)


def _isolated_from(crashes_max: int) -> int:
    return max(CRASHES_MIN - 1, crashes_max - ISOLATED_CRASHES_MAX)


def read_record(data: bytes) -> CrashRecord:
    row: Any = read_stamped(data)[1]
    return from_fields(CrashRecord, codec.loads(row))


def survival_key(lease: int) -> str:
    """Return the key that a host writes when it has outlived this lease without freezing."""
    return f"survived {lease:x}"


def has_survived(machine: Machine, lease: int) -> bool:
    """Return whether the holder of this lease has reported that it neither died nor froze."""
    return machine.kv_get(survival_key(lease), CRASHES) is not None


def prefix_of(life: int) -> str:
    """Return the key prefix of one incarnation of an agent."""
    return f"{life:x}*"


def key_of(life: int, work: str) -> str:
    return prefix_of(life) + blake2b(work.encode(), digest_size=16).hexdigest()
