"""Validates the IDs and values that runs and jobs store in the group, and reads large values."""

from typing import TYPE_CHECKING, Final

from quorate.core.errors import LimitExceeded, NotCommitted, UsageError
from quorate.core.machine.large_values import is_reference, size_of
from quorate.core.machine.limits import LARGE_VALUE_BYTES_MAX
from quorate.core.values import codec
from quorate.core.values.value_checks import check_text

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine

ID_BYTES_MAX: Final = 160
VALUE_BYTES_MAX: Final = 1_000_000
"""The largest value in a row. Larger arguments, results and jobs are replaced by a reference."""
RUN_ARGUMENTS: Final = "quorate.run.arguments"
"""`id*` -> the arguments of a run, unless they are small. Its ending does not rewrite them."""
ARGUMENTS_MARK: Final = b"\xfeargs"
"""Precedes the key of such a row in `RunRow.body`. No CBOR item starts like it."""


def check_id(id_: object, what: str = "a run ID", bytes_max: int = ID_BYTES_MAX) -> str:
    """Validate an ID. Raises `UsageError`."""
    text = check_text(id_, what)
    if not 0 < len(text.encode()) <= bytes_max or "*" in text or not text.isprintable():
        raise (LimitExceeded if len(text.encode()) > bytes_max else UsageError)(
            f"{what} must be 1 to {bytes_max} bytes of printable characters without a star, "
            f"not {text!r:.60}"
        )
    return text


def check_size(data: bytes, what: str, bytes_max: int = VALUE_BYTES_MAX) -> bytes:
    """Return `data` if it is within the size limit. Raises `LimitExceeded`."""
    if len(data) > bytes_max:
        advice = "keep it in kv, and pass its key instead"
        if len(data) > LARGE_VALUE_BYTES_MAX:
            advice = "split it, or keep it outside the cluster"
        raise LimitExceeded(f"{what} has {len(data)} bytes; the limit is {bytes_max}: {advice}")
    return data


def encoded(
    value: object, what: str, bytes_max: int = LARGE_VALUE_BYTES_MAX, *, marks_enums: bool = False
) -> bytes:
    """Encode a value for storage in the group. Raises `UsageError`, `LimitExceeded`."""
    try:
        data = codec.encode_value(value, marks_enums=marks_enums)
    except UsageError as error:
        raise type(error)(f"{what} cannot be stored: {error}") from error
    return check_size(data, what, bytes_max)


def loaded(machine: Machine, data: bytes) -> bytes:
    """Return a stored value, or the large value that it refers to.

    Raises:
        NotCommitted: The row that held the reference was deleted some time ago.
    """
    if data.startswith(ARGUMENTS_MARK):
        row = machine.kv_get(data.removeprefix(ARGUMENTS_MARK).decode(), RUN_ARGUMENTS)
        return row.value if row else b""  # the run is being deleted
    if (value := machine.large_value(data) if is_reference(data) else data) is None:
        raise NotCommitted("a large value was deleted while it was being read")
    return value


def describe_large(reference: bytes) -> str:
    """Return what lists and timelines show in place of a large value."""
    return f"a large value of {size_of(reference):,} bytes"
