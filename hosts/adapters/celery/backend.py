# pyright: basic
"""Celery's result backend. Results are keys with a TTL, and waiting for them is a watch.

Invariants: a successful result is never overwritten. Each task of a chord's header counts once,
and only the task that completed the header sends the callback. A result finishes its job only in
the transaction that stores it, and only if the task has nothing left to do.
"""

import asyncio
import itertools
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from celery import exceptions, maybe_signature, states
from celery.result import GroupResult, ResultSet
from kombu.utils.functional import LRUCache

import quorate
from quorate import Else, If, Then, exists, finish_job, get, put, revision
from quorate.hosts.adapters.celery.client_connection import (
    Link,
    insist,
    link_to,
    log,
    open_link,
    with_token,
)
from quorate.hosts.adapters.celery.options import backend_address
from quorate.hosts.adapters.celery.private_api import BackendBase, LazyList
from quorate.hosts.adapters.celery.transport import JOB_PROPERTY, job_ids
from quorate.hosts.adapters.kv_helpers import TTL_S_MIN, TXN_WRITES_MAX, transactions

TASK_ID_BYTES_MAX: Final = 255
INTERVAL_S: Final = 0.5
"""How often a wait calls Celery's `on_interval`. A result ends the wait at once."""
RECENT_S: Final = 5.0
"""The host reads its history for a watch that starts in the past, so that start must be recent."""
SENT_TASKS_MAX: Final = 1000
RENEWAL_S: Final = 10.0
"""How long other tasks leave the renewal of a chord to the task that has begun it."""


def _ttl(seconds: float | None) -> float | None:
    return max(seconds, TTL_S_MIN) if seconds else None


class Backend(BackendBase):
    """The Celery result backend for `quorate://` URLs."""

    get_key_for_task: Callable[..., Any]
    get_key_for_group: Callable[..., Any]
    get_key_for_chord: Callable[..., Any]
    decode: Callable[..., Any]
    decode_result: Callable[..., Any]
    key_t: Any = str
    task_keyprefix: Any = "results/"
    group_keyprefix: Any = "groups/"
    chord_keyprefix: Any = "chords/"
    is_async: Any = True  # or `GroupResult.then` never calls back
    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True
    supports_failure_expires = True

    def __init__(self, app: Any = None, url: str | None = None, **options: Any) -> None:
        super().__init__(app=app, url=url, **options)
        self._address = backend_address(url or "", self.app.conf)
        self._last_sent: dict[str, tuple[Link, quorate.Watch, float]] = {}
        """By the key of the last task: a watch from before it was sent, and when that gets stale.
        The watch cannot miss the result, which saves a read."""
        self._sent: Any = LRUCache(SENT_TASKS_MAX)
        """The keys of recently sent tasks. A success is final, so reading one needs no quorum."""

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(
            args, {**(kwargs or {}), "url": self.url, "expires": self.expires}
        )

    @property
    def _link(self) -> Link:
        return link_to(self._address)

    def as_uri(self, include_password: bool = False) -> str:
        url = str(self.url)
        return url if include_password else with_token(url, self._address.token and "**")

    def exception_safe_to_retry(self, exc: Exception) -> Any:
        return isinstance(exc, quorate.Unavailable)

    def _call(self, attempt: Callable[[quorate.KV], Awaitable[Any]]) -> Any:
        return self._link.call(partial(attempt, self._link.kv))

    def _insist(self, attempt: Callable[[quorate.KV], Awaitable[Any]]) -> Any:
        """Make a worker's call outlast an outage: after an error Celery acknowledges the task."""
        return insist(partial(self._call, attempt), self.max_retries)

    # --- results ----------------------------------------------------------------------------------

    def get(self, key: str) -> Any:
        return self._call(lambda kv: kv.get(key))

    def mget(self, keys: list[str]) -> Any:
        return self._call(lambda _: self._link.rows.values(keys))

    def set(self, key: str, value: Any) -> None:
        self._call(lambda kv: kv.put(key, value, ttl=_ttl(self.expires)))

    def delete(self, key: str) -> None:
        self._last_sent.pop(key, None)
        self._call(lambda kv: kv.delete(key))

    def mark_as_done(
        self, task_id: str, result: Any, request: Any = None, *args: Any, **options: Any
    ) -> None:
        # `update_state` can also store a success, but does not end the task.
        if request is not None and request.id == task_id and not request.chord:
            request.finished_job = (getattr(request, "properties", None) or {}).get(JOB_PROPERTY)
        super().mark_as_done(task_id, result, request, *args, **options)

    def write_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: Any = None,
        request: Any = None,
        **_: Any,
    ) -> Any:
        meta = self.result_meta(result, state, traceback, request) | {"task_id": str(task_id)}
        key = self.get_key_for_task(task_id)
        seconds = self.expires
        if state == states.FAILURE and self.app.conf.result_failure_expires is not None:
            seconds = self.prepare_expires(self.app.conf.result_failure_expires)
        elif getattr(request, "chord", None):
            seconds = self.chord_result_expires  # as in Celery's own backends
        write = put(key, self.encode(meta), ttl=_ttl(seconds))
        unchanged = ~exists(key)
        job = getattr(request, "finished_job", None) if state == states.SUCCESS else None
        call = self._call if request is None else self._insist
        while True:  # each round means that another write of this result came first
            done = call(partial(self._commit_result, If(unchanged), write, job))
            if done.succeeded:
                return result
            stored = done.results[0]
            if stored is not None and self.decode(stored.value)["status"] == states.SUCCESS:
                return result
            unchanged = ~exists(key) if stored is None else revision(key) == stored.revision

    async def _commit_result(self, test: If, write: Any, job: Any, kv: quorate.KV) -> Any:
        """Write a result if `test` holds, and finish its job in the same transaction."""
        writes = [write] if job is None else [write, finish_job(*job)]
        return await kv.txn(test, Then(*writes), Else(get(write.key)))

    # --- waiting ----------------------------------------------------------------------------------

    def on_task_call(self, producer: Any, task_id: str) -> Any:
        if len(str(task_id).encode()) > TASK_ID_BYTES_MAX:  # a worker could not store its result
            raise quorate.LimitExceeded(
                f"a task ID can have at most {TASK_ID_BYTES_MAX} bytes: {task_id!r:.60}"
            )
        if link := open_link(self._address):
            key = self.get_key_for_task(task_id)
            self._last_sent = {key: (link, link.watch([key]), time.monotonic() + RECENT_S)}
            self._sent[key] = True

    def remove_pending_result(self, result: Any) -> Any:
        self._last_sent.pop(f"{self.task_keyprefix}{result.id}", None)  # a group's ID can be None
        return result

    def wait_for_pending(
        self, result: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        self.warn_if_eager()
        key = self.get_key_for_task(result.id)
        link, watch, stale_at = self._last_sent.pop(key, (None, None, 0.0))
        payload = None
        # A forked child inherits the watch, but cannot use it.
        if link and link.is_ours and time.monotonic() < stale_at and not options.get("on_message"):
            timeout = options.get("timeout")
            began = time.monotonic()
            wait_s = INTERVAL_S if timeout is None else min(INTERVAL_S, timeout)
            payload = dict(_Changes(link, {key: None}, watch).next(wait_s)).get(key)
            options["timeout"] = timeout and timeout - (time.monotonic() - began)
        elif self._sent.get(key):
            payload = self._call(lambda kv: kv.get(key, level="local"))
        meta = self.decode_result(payload) if payload else self.cached_meta(result)
        if meta and meta["status"] == states.SUCCESS:  # any other state may have changed since
            if on_message := options.get("on_message"):
                on_message(meta)
        else:
            [(_, meta)] = self.get_many([result.id], **options)
        self.resolve(result, meta)
        if meta["status"] != states.SUCCESS and (on_interval := options.get("on_interval")):
            on_interval()  # raises the error of a failed parent, such as a task of a chord's header
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, *args: Any, **options: Any) -> Any:
        self.warn_if_eager()
        pending = {}
        for child in result.results:
            if hasattr(child, "results"):
                yield child.id, child.results
            elif meta := self.cached_meta(child):
                self.resolve(child, meta)
                yield child.id, meta
            else:
                pending[child.id] = child
        for task_id, meta in self.get_many(pending, *args, **options):
            self.resolve(pending[task_id], meta)
            yield task_id, meta

    def get_many(
        self,
        task_ids: Any,
        timeout: float | None = None,
        interval: float | None = INTERVAL_S,
        no_ack: bool = True,
        on_message: Callable[[Any], Any] | None = None,
        on_interval: Callable[[], Any] | None = None,
        max_iterations: int | None = None,
        READY_STATES: Any = states.READY_STATES,
    ) -> Iterator[tuple[str, Any]]:
        """Yield the ID and the metadata of each task as soon as it is ready."""
        until = math.inf if timeout is None else time.monotonic() + timeout
        waiting = {self.get_key_for_task(one): one for one in task_ids}
        changes = _Changes(self._link, waiting)
        for iteration in itertools.count(1):
            wait_s = max(0.0, min(interval or INTERVAL_S, until - time.monotonic()))
            for key, payload in changes.next(wait_s) if waiting else ():
                meta = self.decode_result(payload)
                if on_message is not None:
                    on_message(meta)
                if meta["status"] in READY_STATES and key in waiting:
                    yield waiting.pop(key), meta
            if not waiting or iteration == max_iterations:
                return
            if on_interval is not None:
                on_interval()
            if time.monotonic() >= until:
                raise exceptions.TimeoutError("The operation timed out.")

    # --- chords -----------------------------------------------------------------------------------

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        group_id, results = header_result_args
        # Reading a lazy header here would delay its first task. It is always flat.
        is_lazy = isinstance(results, LazyList)
        if not is_lazy and any(isinstance(one, GroupResult) for one in results):
            header = self.encode({"result": self.app.GroupResult(group_id, results).as_tuple()})
            key = self.get_key_for_group(group_id)
            self._call(lambda kv: kv.put(key, header, ttl=self._chord_ttl))

    @property
    def _chord_ttl(self) -> float | None:
        """Twice the promised time, so that a chord need not renew all its keys for each task."""
        return _ttl(2 * (self.chord_expires or 0))

    def _renewed_mark(self, chord: str) -> Any:
        """Return the write of a key during whose life the others have the promised time left."""
        return put(f"{chord}renewed", True, ttl=_ttl((self.chord_expires or 0) / 2))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        chord = self.get_key_for_chord(group_id, "/")
        size = put(f"{chord}size", chord_size, ttl=self._chord_ttl)
        is_new = If(~exists(f"{chord}ended"))
        self._call(lambda kv: kv.txn(is_new, Then(size, self._renewed_mark(chord)), Else(size)))

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._count(self.get_key_for_chord(chord_id, "/"), "added", result.id, True)

    def _count(self, chord: str, counter: str, task_id: str, value: Any) -> quorate.TxnResult:
        """Store a value for a task and count it, once.

        A counter is the version of its key, and its value is the task that was counted last.

        Returns:
            A transaction that succeeded if the task is new. Its last results are the records
            `ended`, `added`, `size` and `renewed`.
        """
        key = f"{chord}{counter}/{task_id}"
        ttl = self._chord_ttl
        reads = [get(chord + name) for name in ("ended", "added", "size", "renewed")]
        write = Then(put(key, value, ttl=ttl), put(chord + counter, task_id, ttl=ttl), *reads)
        return self._insist(lambda kv: kv.txn(If(~exists(key)), write, Else(*reads)))

    async def _full_size(self, chord: str, kv: quorate.KV) -> int | None:
        """Return the size of a header with its added tasks, or None if the chord has ended."""
        added = len([row async for row in kv.range(f"{chord}added/")])
        size = await kv.get(f"{chord}size")  # read last, because it is deleted first
        return size and size + added

    async def _renew(self, group_id: str, chord: str, _: quorate.KV) -> None:
        """Restart the TTL of a chord's keys, unless another task does so or the chord ends."""
        rows = self._link.rows
        is_open = exists(f"{chord}ended")
        claim_s = min(RENEWAL_S, (self.chord_expires or 0) / 4)
        claim = put(f"{chord}renewed", True, ttl=_ttl(claim_s))
        if not (await rows.txn(If(is_open, ~exists(claim.key)), Then(claim))).succeeded:
            return
        skipped = [chord + name for name in ("ended", "added", "renewed")]
        values = await rows.values([self.get_key_for_group(group_id)])
        after = ""
        while after is not None:
            page = await rows.page(chord, after, TXN_WRITES_MAX)
            values |= {row.key: row.value for row in page if row.key not in skipped}
            for items in transactions(values.items(), lambda item: len(ascii(item))):
                writes = [put(key, value, ttl=self._chord_ttl) for key, value in items]
                await rows.txn(If(*(exists(write.key) for write in writes)), Then(*writes))
            values = {}
            after = page.after
        await rows.txn(If(is_open), Then(self._renewed_mark(chord)))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self.get_key_for_chord(request.group, "/")
        member = request.id
        part = [request.group_index, self.encode([state, self.encode_result(result, state)])]
        txn = self._count(chord, "ended", member, part)
        first = part if txn.succeeded else self._insist(lambda kv: kv.get(f"{chord}ended/{member}"))
        if first and first[0] != part[0] and None not in (first[0], part[0]):
            member = f"{member}:{part[0]}"  # the header has the same frozen signature twice
            txn = self._count(chord, "ended", member, part)
        *_writes, ended, added, size, renewed = txn.results
        # Renewing `added` would change it. It can therefore expire, and is only a lower bound.
        may_end = size and ended and ended.version >= size.value + (added.version if added else 0)
        if not may_end or ended.version != self._insist(partial(self._full_size, chord)):
            if not renewed and self.chord_expires:
                self._insist(partial(self._renew, request.group, chord))
            return
        if ended.value != member:
            return
        # If this worker dies now, the task runs again and sends the callback under the same IDs.
        ids = job_ids.set(f"chord:{ended.revision}:{n}" for n in itertools.count())
        callback: Any = maybe_signature(request.chord, app=self.app)
        try:
            self.send_callback(callback, self._header_values(request.group, chord, ended.version))
        except Exception as error:
            log.exception("chord %r failed", request.group)
            failure = error
            if not isinstance(error, exceptions.ChordError):
                failure = exceptions.ChordError(f"Callback error: {error!r}")
                failure.__cause__ = error
            self.chord_error_from_stack(callback, failure)
        finally:
            job_ids.reset(ids)
        with suppress(quorate.Unavailable):  # the keys also expire
            self._call(lambda kv: kv.delete(f"{chord}size"))  # first, so nothing is sent again
            self._call(lambda kv: kv.delete_prefix(chord))

    def _header_values(self, group_id: str, chord: str, count: int) -> list[Any]:
        async def read(kv: quorate.KV) -> list[quorate.Record]:
            return [row async for row in kv.range(f"{chord}ended/")]

        rows = self._insist(read)
        values = {}
        if len(rows) != count:
            raise exceptions.ChordError(f"Results of the header {group_id} have expired")
        rows.sort(key=lambda row: row.created_revision)
        if self.app.conf.result_backend_transport_options.get("result_chord_ordered", True):
            rows.sort(key=lambda row: math.inf if row.value[0] is None else row.value[0])
        for row in rows:
            task_id = row.key.removeprefix(f"{chord}ended/")
            state, values[task_id] = self.decode(row.value[1])
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(values[task_id])
                raise exceptions.ChordError(f"Dependency {task_id} raised {cause!r}") from cause

        def value_of(node: Any) -> Any:
            if isinstance(node, ResultSet):
                return [value_of(child) for child in node]
            if node.id in values:  # its own result may have expired
                return values[node.id]
            return node.get(self.app.conf.result_chord_join_timeout, disable_sync_subtasks=False)

        nested = insist(partial(self.restore_group, group_id, cache=False), self.max_retries)
        return list(values.values()) if nested is None else value_of(nested)


@dataclass(eq=False, repr=False)
class _Changes:
    """Reads the values of some keys, unless it is given a watch, and then each change to them."""

    _link: Link
    _keys: dict[str, Any]
    _watch: quorate.Watch | None = None

    def next(self, wait_s: float) -> list[tuple[str, Any]]:
        """Return the next keys with their values, or nothing after `wait_s`."""
        return self._link.call(lambda: self._next(wait_s))

    async def _next(self, wait_s: float) -> list[tuple[str, Any]]:
        if self._watch is None:
            return await self._begin()
        try:
            async with asyncio.timeout(wait_s):
                async for event in self._watch:
                    if event.kind == "put" and event.key in self._keys:
                        return [(event.key, event.value)]
        except quorate.Compacted:
            self._watch = None
        except TimeoutError:
            pass
        return []

    async def _begin(self) -> list[tuple[str, Any]]:
        keys = list(self._keys)
        # This reads the first key without the longer keys that start with it, and gives a cursor.
        page = await self._link.kv.range(keys[0], after=f"{keys[0]}\x01", limit=1, reverse=True)
        others = await self._link.rows.values(keys[1:]) if keys[1:] else {}
        self._watch = self._link.watch(keys, page.cursor)
        return [*((row.key, row.value) for row in page), *others.items()]
