"""Sessions, which track what a client has written and read so that it never sees older data.

A session holds no connection or lease. It is a causal history that only grows, unless its updates
are permanently lost (`session_repair.py`). `reads.py` decides whether a host is up to date for it.
"""

from collections.abc import Awaitable, Callable, Mapping
from types import TracebackType
from typing import Self

from quorate.consistency.guarantees.tokens import ACTORS_MAX, Past, check_shape
from quorate.consistency.replica.states import GROUP
from quorate.core.calls.public_api import PublicApi
from quorate.core.coordination.cancel_scope import CancelScope
from quorate.core.errors import UsageError
from quorate.core.structures.dicts import without_empty
lazy from quorate.consistency.guarantees.keyring import Keyring


class Session(PublicApi):
    """The causal history of one client of the stores. Create it with `host.session()`.

    Calls that pass `session=` get four guarantees, across all hosts, stores and keys: read your
    writes, monotonic reads, monotonic writes, and writes follow reads. To continue a session in
    another process, pass its `token` to `host.session(token)`.

    Example:
        ```python
        async with a.session() as session:
            await a.store("carts").put("ann", {"qty": 4}, session=session)
            token = session.token

        cart = await b.store("carts").get("ann", session=b.session(token))
        ```
    """

    _quorate_hidden = "covered is_known_covered is_read past rewind saw vector when_closed"

    _scope: CancelScope | None = None

    def __init__(self, keys: Keyring, token: bytes | None = None) -> None:
        self._keys = keys
        self._vector: dict[int, int] = {}
        self._strong = 0
        self._stamp = 0
        self._unread: bytes | None = None
        self._covered: tuple[object, Mapping[int, int], int] | None = None
        """The replica and past of the last successful coverage check. Replicas never regress."""
        self._closed = False
        self._on_close: list[Callable[[], Awaitable[object]]] = []
        if token is not None:
            self._unread = check_shape(token)
            if keys.is_ready():
                self._read()

    async def __aenter__(self) -> Self:
        await self.ready()
        if self._scope is None:
            self._scope = CancelScope()
            self._scope.enter()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        scope, self._scope = self._scope, None
        try:
            if scope and (error := await scope.leave(value)):
                raise error
        finally:
            await self.close()

    @property
    def closed(self) -> bool:
        """Whether the session is closed. It then cannot own agents, but store calls may use it."""
        return self._closed

    def when_closed(self, listener: Callable[[], Awaitable[object]]) -> None:
        """Register a callback for `close` to await. It must not raise.

        Raises `UsageError` if the session is already closed.
        """
        if self._closed:
            raise UsageError("the session is closed")
        self._on_close.append(listener)

    async def close(self) -> None:
        """Close the session and stop the agents that it owns.

        Leaving `async with` calls this method. It is idempotent and does not raise.
        """
        self._closed = True
        while self._on_close:
            await self._on_close.pop()()

    async def ready(self, timeout: float | None = None) -> None:
        """Fetch the cluster's signing key and verify the session's token, if not yet done.

        Entering `async with` calls this method.

        Args:
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.

        Raises:
            ForgedToken: The token is damaged or belongs to another cluster.
            Unavailable: The key could not be fetched from the Raft group.
        """
        if not self._keys.is_ready():
            await self._keys.ready(timeout)
        self._read()

    def _read(self) -> None:
        if self._unread is not None:
            self.saw(*self._keys.read(self._unread))
            self._unread = None

    @property
    def is_read(self) -> bool:
        """Whether the session's initial token, if any, has been verified and applied."""
        return self._unread is None

    @property
    def token(self) -> bytes:
        """The session's current state as signed bytes, for another host or process.

        Raises `Unavailable` if this host lacks the cluster's signing key. `async with` and
        `ready()` fetch the key.
        """
        if self._unread is not None:
            return self._unread
        if len(self._vector) > ACTORS_MAX // 2:
            self._vector = dict(self._keys.prune(self.past).vector)
        return self._keys.token(self.past)

    @property
    def past(self) -> Past:
        return Past(self._vector, self._strong, self._stamp)

    @property
    def vector(self) -> Mapping[int, int]:
        """For each writer, the highest sequence number that this session has written or read."""
        return self._vector

    def saw(self, vector: Mapping[int, int], strong: int = 0, stamp: int = 0) -> None:
        """Record updates that the session wrote or read. `vector` may include a strong index."""
        mine = self._vector
        for actor, seq in vector.items():
            if actor == GROUP:
                strong = max(strong, seq)
            elif seq > mine.get(actor, 0):
                mine = {**mine, actor: seq}  # copy, because receipts share the old dict
        self._vector = mine
        self._strong = max(self._strong, strong)
        self._stamp = max(self._stamp, stamp)

    def rewind(self, surviving: Mapping[int, int]) -> None:
        """Stop waiting for updates beyond these sequence numbers, which were lost for good."""
        self._vector = without_empty({**self._vector, **surviving})

    def covered(self, by: object, past: Past) -> None:
        """Remember that the replica `by` has all of `past` on disk."""
        self._covered = (by, past.vector, past.strong)

    def is_known_covered(self, by: object) -> bool:
        """Return whether the replica `by` is already known to have the whole past on disk."""
        known = self._covered
        return (
            known is not None
            and known[0] is by
            and known[1] is self._vector
            and known[2] == self._strong
        )

    def __repr__(self) -> str:
        return f"<Session of {len(self._vector)} actors, strong index {self._strong}>"


def scope_of(session: Session) -> CancelScope | None:
    """Return the scope of the session's `async with` block, while that block runs."""
    return session._scope  # pyright: ignore[reportPrivateUsage]


def check_session(session: object, what: str) -> Session | None:
    if session is None or isinstance(session, Session):
        return session
    raise UsageError(
        f"{what}: session= must be a Session from host.session() or host.session(token), not "
        f"{type(session).__name__}"
    )
