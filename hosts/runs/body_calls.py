"""Records the calls of a body that name no `delivery`: its messages, writes and reads.

Each has a request ID that its position determines, and is an internal step or a link. The journal
cannot take a call that an earlier execution has passed without a record, as before an upgrade or a
deploy, nor one beyond its limits. Such a call is sent again in each replay, like that of a retried
step, and takes effect once under its ID.

A read is recorded like an ask without effect. If the journal cannot take the read of a key, or not
before command version 13, that is still recorded once the body writes the key. Otherwise a replay
would see that write too early, and take another path. A read that is open-ended or is not
awaited cannot be recorded, and is refused.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import batched, starmap
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.caller import Effect, Read, Resource, unrecorded
from quorate.core.errors import UsageError
from quorate.core.machine.large_values import size_of
from quorate.core.system.tasks import shield
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.messaging.ask_retry import AskHandle
from quorate.hosts.agents.messaging.invocation import To, checked_body
from quorate.hosts.agents.messaging.options import RESEND_REFUSALS
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named
from quorate.hosts.agents.model.argument_checksum import checksum
from quorate.hosts.agents.model.argument_digests import CallContent
from quorate.hosts.agents.model.durable import PROBE
from quorate.hosts.agents.model.envelope import UNDO_WAITS
from quorate.hosts.agents.model.message import IMPLICIT, OWNER
from quorate.hosts.agents.model.repeated_attempts import (
    Recipient,
    UnderId,
    arguments_digest,
    idempotent_attempt,
    release_soon,
    tracked,
)
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.model.write_results import pack, unpack
from quorate.hosts.agents.state.deduplication import RELEASED
from quorate.hosts.runs.call_scopes import BodyScope, StepScope, content_of, current_scope
from quorate.hosts.runs.child_links import LISTING, VALUE_READ, Link
from quorate.hosts.runs.proxy_call_recording import (
    exactly_once_options,
    is_exactly_once,
    is_recorded_ask,
    needs_position_id,
    recording_scope,
)
from quorate.hosts.runs.recorded_ask import RecordedAsk
from quorate.hosts.runs.replay.tasks import digest
from quorate.hosts.runs.rows import READ, WRITES_AT_ONCE, StepRow
from quorate.hosts.runs.run_attempt import RunAttempt
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.group.transport import GroupTransport

RESULT_BYTES_MAX: Final = 30 << 20
READS_BYTES_MAX: Final = 8 << 20
READ_ROW_BYTES: Final = 200


class BodyCalls(RunAttempt):
    """One execution of a body."""

    def __init__(
        self,
        scope: BodyScope,
        group: Group | None,
        owner: str,
        retry_id: str,
        refuse_claim: Callable[[str], None],
        *,
        refuses_reads: bool,
    ) -> None:
        super().__init__(owner, "")
        self.scope = scope
        self._group = group
        self._retry_id = retry_id
        self._refuse_claim = refuse_claim
        self._refuses_reads = refuses_reads
        self._reads: dict[tuple[str, str], dict[str, StepRow]] = defaultdict(dict)
        """The reads that are not recorded yet, by the namespace or store and the key."""
        self._reads_bytes = 0

    def is_current(self) -> bool:
        return current_scope() is self.scope

    def check_claim(self, what: str) -> None:
        if self.is_current():
            self._refuse_claim(what)

    def read_refusal(self, what: str) -> UsageError | None:
        if not (self._refuses_reads and self.is_current()):
            return None
        error = UsageError(
            f"the body of a run cannot use {what}, because the journal cannot record it and a "
            "replay would see something else. Move the call into a step, and return what the body "
            "needs"
        )
        vars(error)[UNDO_WAITS] = True
        return error

    def leaves_to_turn(self) -> bool:
        return False

    def retry_id(self) -> str:
        return self._retry_id

    def name(self, recipient: str, content: str) -> tuple[str, Link | None]:
        """See `CallMatcher.name`."""
        return self.scope.matcher.name(_label(recipient), content_of(recipient, [content]))

    def awaits_in_step(self, options: Named | None) -> bool:
        return is_recorded_ask(options)

    def name_ask(
        self, to: To, args: Args, kwargs: Named
    ) -> tuple[Named | None, RecordedAsk | None]:
        given = to.options or {}
        if PROBE in given and "request_id" in given:
            return to.options, None
        body, known = checked_body(to, args, kwargs)
        arguments = given.get("request_id") or arguments_digest(args, kwargs, to.method)
        name, link = self.name(f"ask {to.method} of {to.agent}", arguments)
        options: Named = {**RESEND_REFUSALS, **given, OWNER: self.owner}
        if "request_id" not in given:
            options["request_id"] = self.scope.request_id(name)
            options[IMPLICIT] = RELEASED if link else 1
        if link is None:
            return options, None
        options[KNOWN] = known._replace(signature=PASS_THROUGH)
        return None, RecordedAsk(self.scope, link, to._replace(options=options), body, known)

    def record_ask(self, to: To, args: Args, kwargs: Named, *, durable: bool) -> AskHandle | None:
        if (durable or is_exactly_once(to.options)) and needs_position_id(to.options):
            return self._ask_once(to, args, kwargs)
        if idempotent_attempt(to.options) is not self:
            return None
        options, recorded = self.name_ask(to, args, kwargs)
        if recorded is None and options is not to.options:
            return to.calls.ask(to.agent, to.method, args, kwargs, options)
        return recorded and recorded.start()

    def _ask_once(self, to: To, args: Args, kwargs: Named) -> AskHandle | None:
        if recording_scope(to, "ask", even_if_foreign=True) is not self.scope:
            return None
        body, known = checked_body(to, args, kwargs)
        content = content_of(f"{to.method!r} of agent {to.agent!r}", [], body, given=(args, kwargs))
        name = self.scope.name("ask", content)
        options = exactly_once_options(to, known, request_id=self.scope.request_id(name))
        link = Link(name, content, 0)
        return RecordedAsk(self.scope, link, to._replace(options=options), body, known).start()

    def record_tell(self, to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
        is_once = (durable or is_exactly_once(to.options)) and current_turn.get() is None
        if is_once:
            self._tell_once(to, args, kwargs)
        return is_once

    def tell(self, recipient: Recipient, content: str, store: UnderId) -> None:
        name, link = self.name(recipient.label, content)
        children = self.scope.children
        if children is None or children.link(name) or not self.scope.begin_send(name):
            return
        self._start_storing(partial(store, self.scope.request_id(name)))
        self.scope.link_soon(name, link, self.storing[-1])

    async def once(
        self, transport: GroupTransport, recipient: Recipient, content: str, effect: UnderId
    ) -> Any:
        name, link = self.name(recipient.label, content)
        id_ = self.scope.request_id(name)
        if link is None:
            return (await self._with_receipt(transport, id_, effect))[0]

        async def call(_: StepScope) -> object:
            self.scope.link_soon(name, link)
            return pack(await tracked(transport, id_, effect))

        is_new = not self.scope.has_result(name)
        result = await self.scope.record(name, call, is_implicit=True)
        if is_new:
            release_soon(transport, id_)
        return unpack(result)

    def perform(self, effect: Effect) -> Awaitable[Any]:
        """Record a write or a publish, but not quorate's own. A lease ends with its execution."""
        if not self._records(effect.resource) or effect.options.get("lease") or self._group is None:
            return effect.make()
        verb, (where, _), values, *_ = effect
        try:
            content = arguments_digest(values, {}, verb)
        except UsageError:  # a function, or the parts of a transaction
            content = str(checksum(values))
        if verb == "extend":  # its other argument is a TTL, which a replay does not compare
            content = CallContent.of(content, values[:1])
        key = values[0] if values and verb != "append" and type(values[0]) is str else ""
        write = self._under_id(effect)

        async def make(id_: str) -> Any:
            await self._keep_reads(where, "" if verb == "delete_prefix" else key)
            return await write(id_)

        return self.once(self._group, Recipient(f"{verb} {where} {key}".rstrip()), content, make)

    def _records(self, resource: Resource) -> bool:
        return self.is_current() and not resource.is_own

    async def read_listing[R](self, read: Read[R]) -> R:
        if not self._records(read.resource):
            return await read.fetch()
        name, link = self.name(f"{LISTING} {digest(read.query):015x} of {read.resource.name}", "")
        return await (read.fetch() if link is None else self._record(name, link, read.fetch))

    def read_value[R](self, read: Read[R]) -> Awaitable[R] | None:
        if not self._records(read.resource):
            return None
        # A dry run has no group, and starts nothing.
        may_be_new = not self._group or self._group.machine.command_version >= CALL_RULES_VERSION
        label = f"{digest(read.query):015x} of {_label(read.resource.name)}"
        named = self.scope.matcher.name_read(label, may_be_new=may_be_new)
        return named and self._record(*named, read.fetch)

    async def _record[R](self, name: str, link: Link, fetch: Callable[[], Awaitable[R]]) -> R:
        """Make a read as an internal step, or return its recorded result."""
        fresh: list[R] = []
        matcher = self.scope.matcher

        async def call(step: StepScope) -> bytes:
            self.scope.link_soon(name, link)
            step.note_read()
            fresh.append(await fetch())
            with suppress(UsageError):  # what the journal cannot take must not fail the run
                data = codec.encode_value(pack(fresh[-1]))
                return data if len(data) <= RESULT_BYTES_MAX else b""
            return b""

        data = await self.scope.record(name, call, is_implicit=True)
        if link.kind == VALUE_READ and (row := self.scope.rows.get(name)):
            matcher.read_bytes += size_of(row.value)
        if not data:
            matcher.on_full()
        if fresh:
            return fresh[-1]
        if data:
            return unpack(codec.decode_value(data))
        with unrecorded():
            return await fetch()

    def read_key(self, read: Read[Any], missing: object) -> Awaitable[Any] | None:
        if not self._records(read.resource):
            return None
        name = READ + self.scope.matcher.position(_label(f"{read.resource.name} {read.query}"))
        return self._read(name, read, missing)

    async def _read(self, name: str, read: Read[Any], missing: object) -> Any:
        if (row := self.scope.rows.get(name)) is not None:
            return unpack(codec.decode_value(row.value)) if row.value else missing

        async def as_list() -> list[Any]:
            return [] if (result := await read.fetch()) is missing else [result]

        if record := self.read_value(Read(read.resource, read.query, as_list)):
            return next(iter(await record), missing)
        with unrecorded():
            result = await read.fetch()
        if self._reads_bytes < READS_BYTES_MAX:
            data = b"" if result is missing else codec.encode_value(pack(result))
            if len(data) <= VALUE_BYTES_MAX:
                self._reads[read.resource.name, read.query][name] = StepRow(0, 0, 0, "", data)
                self._reads_bytes += len(data) + READ_ROW_BYTES
        return result

    async def _keep_reads(self, where: str, key: str) -> None:
        """Record the reads of a key that is about to be written; with "", those of any key."""
        written = [(where, key)] if key else [what for what in self._reads if what[0] == where]
        reads = [read for what in written for read in self._reads.pop(what, {}).items()]
        if not reads or (children := self.scope.children) is None:
            return

        async def keep() -> bool:
            for page in batched(reads, WRITES_AT_ONCE, strict=False):
                await asyncio.gather(*starmap(children.journal.keep_step, page))
            return True

        await shield(children.enqueue(READ, keep))


def _label(recipient: str) -> str:
    return ascii(recipient)[1:-1][:200]
