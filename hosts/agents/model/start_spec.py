"""The start options and metadata of an agent, as the Raft group stores them."""

from dataclasses import asdict, dataclass, field, fields
from typing import Any, Final

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.structures.type_guards import is_dict
from quorate.core.values import codec
from quorate.core.values.value_checks import check_size
from quorate.hosts.agents.model.envelope import encode_within

SPEC_BYTES_MAX: Final = 64 * 1024
META_BYTES_MAX: Final = 4096


@dataclass(frozen=True, slots=True)
class Spec:
    """The options with which an agent was started. They stay the same when it moves."""

    version: int = 1
    """The class must have at least this version where the agent runs."""
    args: dict[str, Any] = field(default_factory=dict)
    demand: dict[str, Any] = field(default_factory=dict)
    """Its placement requirements, in the format of `placement.requirements`."""
    partition: str = ""
    """Overrides the partition policy of the class, unless empty."""
    place_until: float = 0.0
    """The cluster time, in seconds, at which an unplaced agent is stopped; 0 means never."""

    def encoded(self) -> bytes:
        """Encode the spec for storage. Raises `UsageError`."""
        check_size(self.args)  # `asdict` copies them
        given = {key: value for key, value in asdict(self).items() if value}
        try:
            data = codec.encode_value(given)
        except UsageError as error:
            raise type(error)(f"args= cannot be encoded: {error}") from error
        if len(data) > SPEC_BYTES_MAX:
            raise LimitExceeded(
                f"args= and the options of an agent have {len(data)} bytes; the limit is "
                f"{SPEC_BYTES_MAX}: send large values in its first message instead"
            )
        return data


_NAMES: Final = frozenset(one.name for one in fields(Spec))


def spec_of(data: bytes) -> Spec:
    """Decode a spec, ignoring fields that a newer release added."""
    plain: Any = codec.decode_value(data) if data else {}
    if not is_dict(plain):
        raise UsageError("malformed spec of an agent")
    return Spec(**{name: value for name, value in plain.items() if name in _NAMES})


def encode_meta(meta: Any) -> bytes:
    """Encode an agent's metadata. Raises `UsageError`, `LimitExceeded`."""
    return b"" if meta is None else encode_within(meta, "meta=", META_BYTES_MAX)


def meta_of(data: bytes) -> Any:
    """Decode an agent's metadata. Returns an `Unreadable` if this host cannot decode it."""
    return codec.show_value(data, "the metadata of an agent") if data else None
