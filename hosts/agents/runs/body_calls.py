"""Records the calls of a body that name no `delivery`: asks, tells, puts, publishes and writes.

Each has a request ID that its position determines, and is an internal step or a link. The journal
cannot take a call that an earlier execution has passed without a record, as before an upgrade or a
deploy, nor one beyond its limits. Such a call is sent again in each replay, like that of a retried
step, and takes effect once under its ID.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from quorate.core.errors import UsageError
from quorate.core.group.namespaces import INTERNAL_STORE, RESERVED_PREFIXES
from quorate.core.typed.details import unmarked
from quorate.hosts.agents.runs.call_scopes import BodyScope, StepScope, content_of, current_scope
from quorate.hosts.model.argument_checksum import checksum
from quorate.hosts.model.repeated_attempts import (
    Effect,
    Options,
    RepeatedWork,
    arguments_digest,
    handle_of,
    release_soon,
    tracked,
)
from quorate.hosts.model.write_results import pack, unpack

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport


class BodyCalls(RepeatedWork):
    """One execution of a body."""

    def __init__(
        self, scope: BodyScope, group: GroupTransport | None, owner: str, retry_id: str
    ) -> None:
        super().__init__(owner, "")
        self.scope, self._group, self._retry_id = scope, group, retry_id

    def is_current(self) -> bool:
        return current_scope() is self.scope

    def leaves_to_turn(self) -> bool:
        return False

    def retry_id(self) -> str:
        return self._retry_id

    def name(self, recipient: str, content: str) -> tuple[str, str, bool]:
        """Return the name of the next call, its `Link.content`, and whether it is recorded."""
        content = content_of(recipient, [content])
        name, is_recorded = self.scope.name_implicit(ascii(recipient)[1:-1][:200], content)
        return name, content, is_recorded

    def tell(self, recipient: str, content: str, store: Effect) -> None:
        name, content, is_recorded = self.name(recipient, content)
        children = self.scope.children
        if children is None or children.link(name) or not self.scope.begin_send(name):
            return
        self._store(self.scope.request_id(name), store)
        self.scope.link_soon(name, content if is_recorded else "", self.storing[-1])

    async def once(
        self, transport: GroupTransport, recipient: str, content: str, effect: Effect
    ) -> Any:
        name, content, is_recorded = self.name(recipient, content)
        id_ = self.scope.request_id(name)
        if not is_recorded:
            return await self._with_receipt(transport, id_, effect)

        async def call(_: StepScope) -> object:
            self.scope.link_soon(name, content)
            return pack(await tracked(transport, id_, effect))

        is_new = not self.scope.has_result(name)
        result = await self.scope.record(name, call, is_implicit=True)
        if is_new:
            release_soon(transport, id_)
        return unpack(unmarked(result))

    def intercept(
        self, call: Callable[..., Any], args: tuple[Any, ...], options: Options
    ) -> Awaitable[Any] | None:
        """Record a write or a publish, but not quorate's own. A lease ends with its execution."""
        verb = call.__name__
        if options.get("lease") or self._group is None:
            return None
        handle, values = handle_of(call, args)
        where = getattr(handle, "_ns", None) or getattr(handle, "name", "kv")
        is_kv = hasattr(handle, "_ns")
        if where.startswith(RESERVED_PREFIXES) if is_kv else INTERNAL_STORE.fullmatch(where):
            return None
        try:
            content = arguments_digest(values, {}, verb)
        except UsageError:  # a function, or the parts of a transaction
            content = str(checksum(values))
        key = values[0] if values and verb != "append" and type(values[0]) is str else ""
        recipient = f"{verb} {where} {key}".rstrip()
        return self.once(self._group, recipient, content, self._effect(call, args, options))
