"""Executes clients' calls through a host's public store API, and records their outcomes."""

from collections.abc import Callable
from typing import Any

from quorate.chaos.selftest.subjects.stores import settings
from quorate.chaos.selftest.subjects.stores.history import Call, ObservedRead, Outcome
from quorate.chaos.selftest.subjects.stores.host_view import HostView
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.consistency.guarantees.levels import bounded
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.states import GROUP
from quorate.consistency.store import reads
from quorate.consistency.store.options import ReadOptions
from quorate.consistency.store.receipts import Receipt
from quorate.consistency.store.store import Store
from quorate.core.errors import QuorateError, Refused, SessionLost, UsageError
from quorate.core.values import codec
from quorate.hosts.node.host import Host

Done = Callable[[Call, bytes | None], object]


class InstrumentedStore(Store):
    """A store that also exposes the causal metadata of a read."""

    def __init__(self, store: Store) -> None:
        super().__init__(store._parts, store._defaults, store._open_parts)

    def without_level(self, host: Host) -> InstrumentedStore:
        return InstrumentedStore(host.store(self.name, on_partition=self._defaults.on_partition))

    async def seen(self, key: str, options: dict[str, Any]) -> reads.ReadResult:
        """The view that `get` and `get_entry` take their answer from."""
        asked: ReadOptions = {name: options[name] for name in options.keys() - {"timeout"}}  # type: ignore[assignment]
        if self._parts.agreed and self._reads.at_once(key, asked) is not None:
            return reads.ReadResult(self._core.view(key), self._plane.host_id)
        return await self._read(key, options)


class HostCalls:
    """The open calls on one machine, across restarts of its host."""

    def __init__(self, place: HostView, watch: Oracle) -> None:
        self.place, self._watch = place, watch
        self.id = place.id
        self._open: dict[int, tuple[Call, Done]] = {}
        self._stores: tuple[Host | None, dict[str, InstrumentedStore]] = (None, {})
        """The opened stores, and the host that they belong to."""

    @property
    def serves(self) -> bool:
        return self.place.serves

    def open_stores(self) -> dict[str, InstrumentedStore]:
        """Return the run's stores on the current host, opening them if necessary."""
        host, found = self.place.machine.live_host, self._stores
        if found[0] is not host:
            opened: dict[str, InstrumentedStore] = {}
            for kind in self._watch.stores:
                merges = kind.resolver == "merge"
                store = host.store(
                    kind.name,
                    replicas=kind.replicas,
                    resolver=kind.resolver,
                    on_partition=kind.on_partition,
                    merge=settings.merge_of(host.id) if merges else None,
                    merge_samples=settings.SAMPLES if merges else None,
                    consistency="eventual",
                )
                opened[kind.name] = InstrumentedStore(store)
            found = self._stores = (host, opened)  # cache only a complete set
        return found[1]

    # --- a call begins and ends -------------------------------------------------------------------

    def begin(self, call: Call, token: bytes | None, done: Done) -> None:
        """Start `call` with the session token `token`, and call `done(call, token)` at its end."""
        self._open[call.id] = (call, done)
        self.place.machine.spawn(self._run(call, token))

    async def _run(self, call: Call, token: bytes | None) -> None:
        outcome: Outcome = "ok"
        reason = ""
        host = self.place.machine.live_host
        try:
            store = self.open_stores()[call.store]
            if call.level == "strong":  # the default, so these calls name no level
                store = store.without_level(host)
            call.on_owner = self.place.data.owns(call.store, call.key)
            session = host.session(token) if call.level in ("session", "strong") else None
            if session is not None:  # otherwise `session.token` could fail after the call
                await session.ready(call.deadline - call.called)
            if call.writes:
                self._record_receipt(call, await self._write(store, call, session))
            else:
                await self._get(store, call, session)
            if session is not None:
                token = session.token
        except SessionLost as error:
            outcome, reason = "no", f"{SessionLost.__name__}: {error}"
        except Refused as error:
            outcome, reason = "no", str(error)
        except UsageError as error:
            outcome, reason = "no", f"{type(error).__name__}: {error}"
            if call.operation is None or call.operation[1] != "delete":  # an index may be gone
                self._watch.find(f"{self.id}, call {call.id} ({call.kind}): {reason}")
        except QuorateError as error:
            outcome = "no" if error.outcome == "not_applied" else "unknown"
            reason = f"{type(error).__name__}: {error}"
        except Exception as error:
            outcome, reason = "unknown", f"{type(error).__name__}: {error}"
            self._watch.find(f"{self.id}, call {call.id} ({call.kind}) raised {reason}")
        self._end(call, outcome, reason, token)

    def _end(self, call: Call, outcome: Outcome, reason: str, token: bytes | None) -> None:
        known = self._open.pop(call.id, None)
        if known is None:
            return
        call.outcome, call.reason, call.returned = outcome, reason, self._watch.now()
        if outcome == "ok" and call.writes:
            self._watch.on_acknowledged(call)
        known[1](call, token)

    def on_killed(self) -> None:
        """End the open calls of a killed host. Writes have unknown outcomes."""
        for call, done in list(self._open.values()):
            call.outcome = "unknown" if call.writes else "no"
            call.returned, call.reason = self._watch.now(), "the host died"
            done(call, None)
        self._open.clear()

    # --- operations -------------------------------------------------------------------------------

    def _left_s(self, call: Call) -> float:
        return max(0.001, call.deadline - self._watch.now())

    def _options(self, call: Call, session: Session | None) -> dict[str, Any]:
        options: dict[str, Any] = {"timeout": self._left_s(call)}
        if call.level != "strong":
            options["consistency"] = call.level
        if session is not None:
            options["session"] = session
        if call.wait_for > 1:
            options["wait_for"] = call.wait_for
        if not call.durable:
            options["durable"] = False
        return options

    async def _write(self, store: Store, call: Call, session: Session | None) -> Receipt:
        def add(numbers: list[int]) -> list[int]:
            call.value = sorted({*numbers, call.own})
            return call.value

        options = self._options(call, session)
        if call.kind == "delete":
            return await store.delete(call.key, **options)
        if call.kind == "update":
            return await store.update(call.key, add, default=[], **options)
        if call.kind == "promote":
            return await store.promote(call.key, timeout=options["timeout"], session=session)
        if call.operation is not None:
            return await store.operate(call.key, *call.operation, **options)
        return await store.put(call.key, call.value, **options)

    async def _get(self, store: InstrumentedStore, call: Call, session: Session | None) -> None:
        level: Any = {"bounded": bounded(ms=max(1, call.bound_ms)), "strong": "linearizable"}.get(
            call.level, call.level
        )
        options: dict[str, Any] = {"level": level, "timeout": self._left_s(call)}
        if session is not None:
            options["session"] = session
        answer = await store.seen(call.key, options)
        view, host, call.degraded = answer.view, answer.host, answer.degraded
        # A host that was removed by force may go on acknowledging writes until it learns of that.
        removed = self._watch.forced.difference(self.place.data.key_owners.members)
        call.unreachable = (*answer.unreachable, *sorted(removed))
        value = None if view.value is None else codec.decode_value(view.value)
        siblings = [codec.decode_value(one) for one in view.siblings]
        context = self._watch.seen(self._watch.places[host].data, call.store, call.key)
        for actor, seq in self._watch.collected().items():
            context[actor] = max(seq, context.get(actor, 0))
        call.seen = ObservedRead(value, siblings, view.version, view.type, view.saw, host, context)

    def _record_receipt(self, call: Call, receipt: Receipt) -> None:
        """Copy the fields of a receipt to the call's record."""
        version = receipt.version
        call.stamp, call.holders = version.stamp, receipt.replicas
        call.achieved_durable = receipt.durable
        if version.actor == GROUP:
            call.index, call.strong_version = receipt.index or 0, version.seq
        else:
            call.dot, call.degraded = version[:2], receipt.asked == "strong"
