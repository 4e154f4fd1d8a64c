"""Manages the key that signs session tokens.

A cluster has one key, which never changes. It is derived from the cluster's secret. Without a
secret, the first host that needs the key stores a random one in the Raft group by compare-and-set.
Hosts then read it from their own copy, which also works in a minority.
"""

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass

from quorate.consistency.guarantees.tokens import KEY_BYTES, Past, TokenSigner, key_of_secret
from quorate.consistency.versions.vectors import beyond
from quorate.core.coordination.kv import KV
from quorate.core.errors import Refused, Unavailable

KEY_NAME = "session-key"


@dataclass(eq=False, repr=False)
class Keyring:
    """Signs and verifies the session tokens of one cluster.

    `kv` is the group's `quorate` namespace. `peek()` returns this host's copy of the stored key.
    """

    cluster: str
    secret: str | None
    kv: KV
    _: KW_ONLY
    peek: Callable[[], object]
    fresh_bytes: Callable[[int], bytes]
    stable: Callable[[], Mapping[int, int]]
    now: Callable[[], float]

    def __post_init__(self) -> None:
        self._signer = (
            None if self.secret is None else TokenSigner(self.cluster, key_of_secret(self.secret))
        )

    def is_ready(self) -> bool:
        if self._signer is None:
            self._use_key(self.peek())
        return self._signer is not None

    async def ready(self, timeout: float | None = None) -> None:
        """Fetch or create the key within `timeout` seconds. Raises `Unavailable`."""
        if self.is_ready():
            return
        began = self.now()
        try:
            key: object = self.fresh_bytes(KEY_BYTES)
            await self.kv.cas(KEY_NAME, key, version=0, timeout=timeout)
        except Refused:
            left_s = None if timeout is None else max(0.001, timeout - (self.now() - began))
            key = await self.kv.get(KEY_NAME, timeout=left_s)
        self._use_key(key)

    def _use_key(self, key: object) -> None:
        if isinstance(key, bytes) and len(key) == KEY_BYTES:
            self._signer = TokenSigner(self.cluster, key)

    def token(self, past: Past) -> bytes:
        return self._ready_mint().make(past)

    def read(self, token: bytes) -> Past:
        return self._ready_mint().read(token)

    def _ready_mint(self) -> TokenSigner:
        if not self.is_ready() or self._signer is None:
            raise Unavailable(
                "this host has not fetched the cluster's session key yet: use `async with "
                "host.session()`"
            )
        return self._signer

    def prune(self, past: Past) -> Past:
        """Return `past` without the updates that every owner has on disk."""
        return past._replace(vector=beyond(past.vector, self.stable()))
