# pyright: basic
"""Every use of a private name of Celery or kombu."""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, Protocol

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from billiard.pool import ApplyResult
from celery.backends.base import KeyValueStoreBackend
from celery.utils import functional

from quorate.hosts.adapters.versions import check_framework

_BACKEND_METHODS = "_get_result_meta _ensure_not_eager _chord_result_expires _store_result"
check_framework(
    *("celery", "5.7", "5.7", "celery.utils.functional:_regen"),
    *(f"celery.backends.base:KeyValueStoreBackend.{name}" for name in _BACKEND_METHODS.split()),
    *("celery.result:AsyncResult._maybe_set_cache", "celery.app.amqp:AMQP._retry_publish"),
    "celery.concurrency.base:BasePool.on_apply",
)
check_framework("kombu", "5.7", "5.7")

LazyList = functional._regen
"""The tasks or results of a generator. Iterating over them runs the generator."""


class PoolCall(NamedTuple):
    """A task on its way to a worker's pool."""

    apply: Callable[..., Any]
    trace: Callable[..., Any]
    args: tuple[Any, ...]
    options: dict[str, Any]

    @property
    def request(self) -> Any:
        return self.options["accept_callback"].__self__

    def submit(
        self,
        guard: Callable[..., Any] | None = None,
        on_ended: Callable[[BaseException | None], None] | None = None,
    ) -> Any:
        """Hand the task to the pool.

        Args:
            guard: Runs in the pool instead of Celery's tracer, with the tracer and its arguments.
            on_ended: Gets the task's error or None, after Celery has handled it.
        """
        options = dict(self.options)
        if on_ended is not None:
            for name in ("callback", "error_callback", "timeout_callback"):
                options[name] = partial(_then, options[name], on_ended)
        return self.apply(
            partial(guard, self.trace) if guard else self.trace, *self.args, **options
        )

    def drop(self) -> None:
        """Make the worker forget the task."""
        from celery.worker.state import task_ready  # only workers need this module

        task_ready(self.request)


def _then(callback: Callable[..., Any], on_ended: Callable[..., None], *args: Any, **named: Any):
    outcome = args[0] if args else named.get("soft")
    try:
        return callback(*args, **named)
    finally:
        if outcome is not True:  # a task goes on after its soft time limit
            info: Any = outcome[1] if isinstance(outcome, tuple) else outcome
            error = info.exception if isinstance(info, ExceptionInfo) else None
            on_ended(error.exc if isinstance(error, ExceptionWithTraceback) else error)


class PoolGuard(Protocol):
    """Replaces two methods of a pool."""

    def submit(self, call: PoolCall) -> Any: ...
    def flush(self, flush: Callable[[], None]) -> None: ...


def guard_pool(pool: Any, make_guard: Callable[[Any], PoolGuard]) -> None:
    """Let a guard decide how each task enters and leaves a pool. No public hook can do that."""
    if not hasattr(pool, "unguarded_apply"):
        apply = pool.unguarded_apply = pool.on_apply
        guard = make_guard(pool)
        pool.on_apply = lambda trace, *args, **options: guard.submit(
            PoolCall(apply, trace, args, options)
        )
        pool.flush = pool.flush and partial(guard.flush, pool.flush)


def flush_unsent(flush: Callable[[], None], results: list[Any]) -> list[Any]:
    """Flush a pool, and return the `results` of `PoolCall.submit` whose tasks it has dropped.

    A prefork pool drops each task whose start it has not heard of, and never reports its end. So a
    task that was sent to a child process passes for started during the flush.
    """
    pending = [one for one in results if isinstance(one, ApplyResult) and not one.ready()]
    sent = [one for one in pending if getattr(one, "_write_to", None) and not one._accepted]
    for result in sent:
        result._accepted = True
    try:
        flush()
    finally:
        for result in sent:
            result._accepted = False
    return [one for one in pending if not one.ready() and one._job not in one._cache]


def was_cancelled(request: Any) -> bool:
    """Return whether a cold shutdown has interrupted a task."""
    return request._already_cancelled


class BackendBase(KeyValueStoreBackend):
    """Gives public names to the private methods that a result backend needs."""

    write_result: Callable[..., Any]
    result_meta = KeyValueStoreBackend._get_result_meta
    warn_if_eager = KeyValueStoreBackend._ensure_not_eager
    chord_result_expires: Any = KeyValueStoreBackend._chord_result_expires

    def _store_result(self, *args: Any, **options: Any) -> Any:
        return self.write_result(*args, **options)

    def cached_meta(self, result: Any) -> Any:
        """Return the final state that an `AsyncResult` or the backend's cache has, if any."""
        return result._cache or (self.is_cached(result.id) and self._cache[result.id])

    def resolve(self, result: Any, meta: Any) -> None:
        """Give an `AsyncResult` its final state, which calls the callbacks of `then`."""
        if meta["status"] == "SUCCESS":
            self._cache[result.id] = meta
        if not result._cache:
            result._maybe_set_cache(dict(meta))

    def send_callback(self, callback: Any, values: list[Any]) -> None:
        self.app.amqp._retry_publish(callback.delay, values)
