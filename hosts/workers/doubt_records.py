"""The records that make it doubtful whether a call repeats that of an earlier attempt.

Each job stage, step or group message has at most one. It lies among the receipts, and is deleted
with them. `retried_attempt.py` writes it, and an operator's retry adds a choice.
"""

from dataclasses import astuple, dataclass, field
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Self

from quorate.core.calls.caller import DIGEST_BYTES, unrecorded
from quorate.core.coordination.kv import KV
from quorate.core.errors import Refused, UsageError
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport
    from quorate.core.machine.machine import Machine

RetryDelivery = Literal["exactly_once", "at_least_once"]
DOUBTS: Final = "doubts"
"""The key under which a host hands the encoded record to a worker, together with the work."""
CALLS_MAX: Final = 200
"""A record names this many calls. Beyond that, its doubt applies to every call."""


class WorkId(NamedTuple):
    """Identifies a piece of work in all of its attempts."""

    name: tuple[str, ...]
    """The kind of the work, and what an operator calls it."""
    owner: str
    """See `OWNER`."""
    part: object
    """Tells apart the pieces with that owner, such as the steps of a run."""

    @property
    def doubts_key(self) -> str:
        part = f"{self.owner}\0{self.part}".encode(errors="surrogatepass")
        return _prefix(self.name) + blake2b(part, digest_size=DIGEST_BYTES).hexdigest()

    def doubts_in(self, machine: Machine) -> bytes:
        """Return the encoded record of this work, or b""."""
        record = machine.kv_get(self.doubts_key, RECEIPTS)
        return record.value if record else b""


@dataclass(slots=True)
class Doubts:
    """The record of one piece of work. Its fields are stored in this order."""

    owner: str
    calls: dict[str, str] = field(default_factory=dict[str, str])
    """Why an earlier attempt's call is in doubt, by the stem of its ID."""
    of_all_calls: str = ""
    """Why any stored result is in doubt, or ""."""
    has_stopped: bool = False
    choice: str = ""
    """The `delivery` that an operator has chosen for the calls that name none."""
    methods: dict[str, bool] = field(default_factory=dict[str, bool])
    """For each kind of message, such as "ask reserve", whether all of them named no `delivery`."""

    @property
    def has_any(self) -> bool:
        """Whether a call is in doubt."""
        return bool(self.calls or self.of_all_calls)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        return cls(*codec.decode_value(data)[:6])

    def encode(self) -> bytes:
        return codec.encode_value(list(astuple(self)))

    def add(self, stem: str, why: str) -> bool:
        """Record the doubt about a call, and return whether that has changed the record."""
        if stem in self.calls or (len(self.calls) >= CALLS_MAX and self.of_all_calls):
            return False
        if len(self.calls) < CALLS_MAX:
            self.calls[stem] = why
        else:
            self.of_all_calls = why
        return True


def _prefix(name: tuple[str, ...]) -> str:
    text = "\0".join(name).encode(errors="surrogatepass")
    return f"doubts {blake2b(text, digest_size=DIGEST_BYTES).hexdigest()} "


async def choose_delivery(
    transport: GroupTransport, name: tuple[str, ...], delivery: object, timeout: float | None
) -> None:
    """Store an operator's choice for work that has stopped at a doubtful call.

    Args:
        transport: Reaches the cluster of the work.
        name: See `WorkId.name`.
        delivery: The choice. With None, this call does nothing.
        timeout: Seconds to wait for each call to the cluster.

    Raises:
        UsageError: `delivery` is not one of the two choices.
        Refused: The work has not stopped at a doubtful call.
    """
    if delivery is None:
        return
    if delivery not in ("exactly_once", "at_least_once"):
        raise UsageError(
            f'delivery= must be "exactly_once" or "at_least_once", not {delivery!r:.60}'
        )
    receipts = KV(transport, RECEIPTS)
    with unrecorded():  # a body must not record these calls
        records = await receipts.range(_prefix(name), timeout=timeout)
        stored = {record.key: Doubts(*record.value[:6]) for record in records}
        if not (stopped := [key for key in stored if stored[key].has_stopped]):
            raise Refused(
                f"the {name[0]} has not stopped at a call that may be a repeat, so there is "
                "nothing to choose: retry it without delivery="
            )
        for key in stopped:
            stored[key].choice = delivery
            await receipts.put(key, list(astuple(stored[key])), timeout=timeout)
