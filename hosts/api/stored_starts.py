"""The stored form of a typed proxy's start options, with which any host can start its agent."""

from collections.abc import Iterable, Mapping
from typing import Any, cast

from quorate.core.coordination.leases import Lease
from quorate.core.errors import UsageError
from quorate.core.values import codec
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.hooks import AgentHooks


def encode_start(kind: str, options: Mapping[str, Any]) -> bytes:
    """Return the stored form, or b"" if an owner is a session or a task, which dies with us."""
    named = {name: _plain(options[name]) for name in ("owner", "hints") if name in options}
    try:
        return codec.encode_value([kind, {**options, **named}])
    except UsageError:
        return b""


def _plain(value: Any) -> Any:
    """Replace agents by their names, and leases by their IDs."""
    if isinstance(value, AgentProxy | AgentHooks):
        return cast(Any, value).name
    if isinstance(value, Lease):
        return value.id
    if isinstance(value, Mapping):
        return {key: _plain(item) for key, item in cast("Mapping[str, Any]", value).items()}
    if isinstance(value, list | tuple | set | frozenset):
        return list(map(_plain, cast("Iterable[Any]", value)))
    return value


async def start_stored(agents: Any, name: str, start: bytes) -> None:
    """Start an agent unless it exists. Raises the errors of `Agents.start`."""
    kind, options = codec.decode_value(start)
    await agents.start(kind, name, on_conflict="use_existing", **options)
