"""A driver for OpenStack's tooz, with URLs such as `quorate://a:7501,b:7501/namespace`.

The driver uses only the public API of `quorate.sync`. tooz cannot express an unknown outcome, so
each group change is one transaction that is retried under a request ID. It therefore gets a
definite answer across a leader change. Members and leaders are keys on the client's lease. See
`docs/reference/locks.md`.
"""

import re
import secrets
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from typing import Any, Final
from urllib.parse import quote, unquote, unquote_to_bytes

import tenacity
import tooz
from tooz import coordination, locking, utils
from tooz.coordination import Capabilities, Characteristics, CoordAsyncResult

import quorate
from quorate import Else, If, Then, count, created, delete, exists, get, put, sync
from quorate.hosts.adapters.versions import check_framework

check_framework("tooz", "9.2", "9.2")

SECONDS: Final = {"timeout": 10.0, "ttl": 30.0, "silence": 3.0}
AGAIN: Final = quorate.Retry(1000, delay=0.05, delay_max=0.5)
IN_LINE_S: Final = 24 * 3600.0


@contextmanager
def _translated() -> Generator[None]:
    try:
        yield
    except (quorate.Timeout, quorate.OutcomeUnknown) as error:
        raise coordination.OperationTimedOut(str(error)) from error
    except quorate.Unavailable as error:
        raise coordination.ToozConnectionError(str(error)) from error
    except quorate.QuorateError as error:
        raise tooz.ToozError(str(error)) from error


def _key(*parts: bytes | str) -> str:
    return "/".join(quote(part, safe="") for part in parts)


def _id(key: str) -> bytes:
    return unquote_to_bytes(key.rpartition("/")[2])


def _passes(error: BaseException) -> bool:
    return isinstance(error, quorate.Unavailable) and not isinstance(error, quorate.Stopped)


class QuorateDriver(coordination.CoordinationDriverCachedRunWatchers):
    """Provides tooz groups, leaders and locks.

    No heartbeat is needed, as leases renew themselves.
    """

    CHARACTERISTICS = (
        Characteristics.NON_TIMEOUT_BASED,
        Characteristics.DISTRIBUTED_ACROSS_THREADS,
        Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        Characteristics.LINEARIZABLE,
        Characteristics.SEQUENTIAL,
        Characteristics.CAUSAL,
    )

    def __init__(self, member_id: bytes, parsed_url: Any, options: dict[str, Any]) -> None:
        super().__init__(member_id, parsed_url, options)
        self._options = utils.collapse(options)
        self._executor = ThreadPoolExecutor(1, "tooz")
        """A single thread, so that calls run in the order in which they were made."""
        user, _, self._hosts = parsed_url.netloc.rpartition("@")
        if "@" in parsed_url.geturl() and not user and not re.search(r".:\d+$", self._hosts):
            raise tooz.ToozError("percent-encode any '/', '?' or '#' in the URL's token")
        self._token = self._options.get("token") or unquote(user.rpartition(":")[2]) or None
        self._namespace = unquote(parsed_url.path.strip("/")) or "tooz"
        try:
            self._seconds: dict[str, Any] = {
                name: float(self._options.get(name, s)) for name, s in SECONDS.items()
            }
        except ValueError as error:
            raise tooz.ToozError(
                f"{', '.join(SECONDS)} must be numbers of seconds: {error}"
            ) from error
        self._cluster: sync.Client | None = None
        self._leads: dict[bytes, int] = {}
        """For each group that this member leads, the revision at which it created the leader
        key.
        """

    @property
    def cluster(self) -> sync.Client:
        """The underlying client, for features that tooz does not have."""
        if self._cluster is None:
            raise tooz.ToozError("the coordinator is not started")
        return self._cluster

    @property
    def _kv(self) -> sync.KV:
        return self.cluster.kv.namespace(self._namespace)

    def _start(self) -> None:
        ca = self._options.get("ca")
        try:
            cluster = sync.connect(self._hosts, token=self._token, ca=ca, **self._seconds)
            cluster.start()
        except quorate.QuorateError as error:
            raise coordination.ToozConnectionError(str(error)) from error
        self._cluster = cluster

    def _stop(self) -> None:
        self._later(lambda: None).get()  # wait for earlier calls
        with suppress(tooz.ToozError):  # on failure, the leader keys expire with the lease
            for group_id in list(self._leads):
                self.stand_down_group_leader(group_id)
        self.cluster.stop()

    def with_retries[T](self, attempt: Callable[[], T]) -> T:
        """Call an idempotent function, and retry it for up to `timeout` after its first failure."""
        with suppress(quorate.Unavailable):
            return attempt()
        return tenacity.Retrying(
            retry=tenacity.retry_if_exception(_passes),
            stop=tenacity.stop_after_delay(self._seconds["timeout"]),
            wait=tenacity.wait_fixed(AGAIN.delay),
            reraise=True,
        )(attempt)

    def _later[T](self, work: Callable[[], T]) -> CoordAsyncResult[T]:
        return coordination.CoordinatorResult(self._executor.submit(work), _translated)

    def _change(self, group_id: bytes, only: If, then: Then, refusal: tooz.ToozError) -> None:
        group = _key("groups", group_id)
        done = self._kv.txn(If(exists(group), *only.parts), then, Else(get(group)), retry=AGAIN)
        if not done.succeeded:
            raise refusal if done.results[0] else coordination.GroupNotCreated(group_id)

    def _lease(self) -> sync.Lease:
        return self.with_retries(self.cluster.leases.session)

    def _rows(self, *parts: bytes | str) -> dict[bytes, Any]:
        rows = self.with_retries(lambda: list(self._kv.range(_key(*parts, ""))))
        return {_id(row.key): row.value for row in rows}

    def _value(self, *parts: bytes | str) -> Any:
        return self.with_retries(lambda: self._kv.get(_key(*parts)))

    # --- groups -----------------------------------------------------------------------------------

    def create_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        def create() -> None:
            try:
                self._kv.cas(_key("groups", group_id), True, version=0, retry=AGAIN)
            except quorate.CompareFailed:
                raise coordination.GroupAlreadyExist(group_id) from None

        return self._later(create)

    def delete_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        empty = If(count(_key("members", group_id, "")) == 0)
        then, refusal = Then(delete(_key("groups", group_id))), coordination.GroupNotEmpty(group_id)
        return self._later(lambda: self._change(group_id, empty, then, refusal))

    def get_groups(self) -> CoordAsyncResult[list[bytes]]:
        return self._later(lambda: list(self._rows("groups")))

    # --- members ----------------------------------------------------------------------------------

    def join_group(
        self, group_id: bytes, capabilities: Capabilities | None = None
    ) -> CoordAsyncResult[None]:
        me, data = _key("members", group_id, self._member_id), utils.dumps(capabilities)

        def join() -> None:
            refusal = coordination.MemberAlreadyExist(group_id, self._member_id)
            self._change(
                group_id, If(~exists(me)), Then(put(me, data, lease=self._lease())), refusal
            )
            self._joined_groups.add(group_id)

        return self._later(join)

    def _as_member(self, group_id: bytes, change: Callable[[str], Any]) -> None:
        me = _key("members", group_id, self._member_id)
        refusal = coordination.MemberNotJoined(group_id, self._member_id)
        self._change(group_id, If(exists(me)), Then(change(me)), refusal)

    def leave_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        def leave() -> None:
            self._as_member(group_id, delete)
            self._joined_groups.discard(group_id)

        return self._later(leave)

    def update_capabilities(
        self, group_id: bytes, capabilities: Capabilities
    ) -> CoordAsyncResult[None]:
        data = utils.dumps(capabilities)
        return self._later(
            lambda: self._as_member(group_id, lambda me: put(me, data, lease=self._lease()))
        )

    def _members(self, group_id: bytes) -> dict[bytes, Capabilities | None]:
        found = self._rows("members", group_id)
        if not found and not self._value("groups", group_id):
            raise coordination.GroupNotCreated(group_id)
        return {member: utils.loads(data) for member, data in found.items()}

    def get_members(self, group_id: bytes) -> CoordAsyncResult[set[bytes]]:
        return self._later(lambda: set(self._members(group_id)))

    def get_members_with_capabilities(
        self, group_id: bytes
    ) -> CoordAsyncResult[dict[bytes, Capabilities | None]]:
        return self._later(lambda: self._members(group_id))

    def _capabilities(self, group_id: bytes, member_id: bytes) -> Capabilities | None:
        data = self._value("members", group_id, member_id)
        if data is None:
            raise coordination.MemberNotJoined(group_id, member_id)
        return utils.loads(data)

    def get_member_capabilities(
        self, group_id: bytes, member_id: bytes
    ) -> CoordAsyncResult[Capabilities | None]:
        return self._later(lambda: self._capabilities(group_id, member_id))

    def get_member_info(
        self, group_id: bytes, member_id: bytes
    ) -> CoordAsyncResult[dict[str, Any]]:
        return self._later(lambda: {"capabilities": self._capabilities(group_id, member_id)})

    # --- leaders and locks ------------------------------------------------------------------------

    def run_watchers(self, timeout: float | None = None) -> list[Any]:
        results = super().run_watchers(timeout)
        self.run_elect_coordinator()
        return results

    def run_elect_coordinator(self) -> None:
        for group_id, hooks in list(self._hooks_elected_leader.items()):
            if hooks and self._becomes_leader(group_id):
                hooks.run(coordination.LeaderElected(group_id, self._member_id))

    def _becomes_leader(self, group_id: bytes) -> bool:
        key, me = _key("leaders", group_id), utils.to_binary(self._member_id, "utf-8")
        with _translated():
            lease, row = self._lease(), self.with_retries(lambda: self._kv.get_record(key))
            if row is None:
                then = Then(put(key, me, lease=lease), get(key))
                row = self._kv.txn(If(~exists(key)), then, Else(get(key)), retry=AGAIN).results[-1]
        if row.lease != lease.id or self._leads.get(group_id) == row.created_revision:
            return False
        self._leads[group_id] = row.created_revision
        return True

    def stand_down_group_leader(self, group_id: bytes) -> bool:
        key, since = _key("leaders", group_id), self._leads.get(group_id)
        if since is None:
            return False
        with _translated():
            done = self._kv.txn(If(created(key) == since), Then(delete(key)), retry=AGAIN)
        self._leads.pop(group_id, None)
        return done.succeeded

    def get_leader(self, group_id: bytes) -> CoordAsyncResult[bytes]:
        return self._later(lambda: self._value("leaders", group_id))

    def get_lock(self, name: bytes) -> QuorateLock:
        return QuorateLock(name, self, _key(self._namespace, name), _key(self._member_id)[:100])


class QuorateLock(locking.Lock):
    """A tooz lock. Each `acquire` waits separately, so threads can share one object."""

    def __init__(self, name: bytes, driver: QuorateDriver, key: str, member: str) -> None:
        super().__init__(name)
        self._driver, self._key, self._member = driver, key, member
        self._held: list[tuple[sync.Lock, str]] = []

    def acquire(
        self, blocking: bool = True, shared: bool = False, timeout: float | None = None
    ) -> bool:
        wait, timeout = utils.convert_blocking(blocking, timeout)
        until = time.monotonic() + (float("inf") if timeout is None else timeout) if wait else 0
        holder = f"{self._member}#{secrets.token_hex(6)}"

        def take(**how: Any) -> bool:
            lock = self._driver.cluster.lock(self._key, shared=shared, holder=holder, **how)
            copy_context().run(lock.acquire)  # its loss must not stop the calls on groups
            self._held.append((lock, holder))
            return True

        def attempt() -> bool:
            while (left_s := until - time.monotonic()) > 0:
                with suppress(quorate.Timeout, quorate.LeaseExpired):
                    return take(timeout=min(left_s, IN_LINE_S))
            return take(wait=False)

        with _translated(), suppress(quorate.Held):
            return self._driver.with_retries(attempt)
        return False

    def release(self) -> bool:
        """Release the lock, and wait until the cluster has confirmed that it is free."""
        try:
            lock, holder = self._held.pop(0)
        except IndexError:
            return False

        def is_gone() -> bool:
            if any(one.name == holder for one in lock.holders()):
                raise quorate.Timeout(f"the release of {self._key!r} is not confirmed yet")
            return True

        with _translated(), suppress(quorate.LockLost, quorate.Stopped):
            lock.release()
            return self._driver.with_retries(is_gone)
        return False

    @property
    def acquired(self) -> bool:
        """Whether the lock is held, according to the holder's own clock."""
        return any(not lock.lost for lock, _ in self._held)

    def is_still_owner(self) -> bool:
        return self.acquired

    @property
    def token(self) -> int:
        """The fencing token, or 0 while the lock is not held."""
        return max((lock.token for lock, _ in self._held), default=0)
