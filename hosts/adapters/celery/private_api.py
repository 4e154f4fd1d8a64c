# pyright: basic
"""Every use of a private name of Celery or kombu."""

from collections.abc import Callable
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import Ignore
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


def guard_pool(pool: Any, guard: Callable[[dict[str, Any]], None]) -> None:
    """Call `guard` with each task's request, just before the task starts and where it will run.

    If it raises `Ignore`, the task leaves no state and sends no signal. No public hook can do that.
    """
    if not hasattr(pool, "unguarded_apply"):
        apply = pool.unguarded_apply = pool.on_apply
        pool.on_apply = lambda trace, *a, **k: apply(partial(_run_guarded, guard, trace), *a, **k)


def _run_guarded(guard: Callable[..., None], trace: Callable[..., Any], *args: Any) -> Any:
    try:
        guard(args[2])  # the arguments and the result are those of `celery.app.trace_task_ret`
    except Ignore:
        return 1, ExceptionInfo(internal=True), 0.0
    return trace(*args)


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
