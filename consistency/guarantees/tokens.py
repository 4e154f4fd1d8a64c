"""Encodes, signs and verifies session tokens.

A token consists of a version byte, an 8-byte cluster tag, the CBOR list `[strong index, stamp,
[actor, seq, actor, seq, ...]]` sorted by actor, and a 16-byte keyed BLAKE2b of all that. Equal
pasts give equal tokens. A token has at most `ACTORS_MAX` actors.
"""

import hmac
from collections.abc import Mapping
from hashlib import blake2b
from typing import Any, Final, NamedTuple, cast

from quorate.consistency.replica.states import flat, from_flat
from quorate.core.errors import ForgedToken, LimitExceeded
from quorate.core.structures.type_guards import is_list
from quorate.core.values import codec

VERSION: Final = 1
TAG_BYTES: Final = 8
MAC_BYTES: Final = 16
KEY_BYTES: Final = 32
ACTORS_MAX: Final = 1024
TOKEN_BYTES_MAX: Final = 32 * 1024
_HEAD_BYTES: Final = 1 + TAG_BYTES


class Past(NamedTuple):
    """The causal history of a session: the updates that it has written or read."""

    vector: Mapping[int, int]
    """The highest sequence number of each actor."""
    strong: int = 0
    """The highest applied index of the group's log."""
    stamp: int = 0
    """The highest stamp. The session's next write gets a later one."""


def cluster_tag(cluster: str) -> bytes:
    """Return the cluster's 8-byte tag. It only improves error messages; the MAC gives security."""
    return blake2b(cluster.encode(), digest_size=TAG_BYTES, person=b"quorate-tag").digest()


def key_of_secret(secret: str) -> bytes:
    """Derive the signing key from the cluster's secret."""
    return blake2b(secret.encode(), digest_size=KEY_BYTES, person=b"quorate-session").digest()


class TokenSigner:
    """Signs and verifies the tokens of one cluster."""

    def __init__(self, cluster: str, key: bytes) -> None:
        if len(key) != KEY_BYTES:
            raise ForgedToken(f"a session key has {KEY_BYTES} bytes, not {len(key)}")
        self._head = bytes((VERSION,)) + cluster_tag(cluster)
        self._key = key

    def make(self, past: Past) -> bytes:
        """Encode `past` as a token. Raises `LimitExceeded` if it has too many actors."""
        vector = past.vector
        if len(vector) > ACTORS_MAX:
            raise LimitExceeded(
                f"the session has seen updates of {len(vector)} actors, {ACTORS_MAX} at most: "
                "start a new session"
            )
        body = self._head + codec.dumps([past.strong, past.stamp, flat(vector)])
        return body + self._mac(body)

    def read(self, token: object) -> Past:
        """Verify and decode a token. Raises `ForgedToken`."""
        data = check_shape(token)
        if data[:_HEAD_BYTES] != self._head:
            raise ForgedToken("the session token is from another cluster")
        if not hmac.compare_digest(self._mac(data[:-MAC_BYTES]), data[-MAC_BYTES:]):
            raise ForgedToken(
                "the session token is forged, damaged, or from another cluster with the same name"
            )
        return _past(data[_HEAD_BYTES:-MAC_BYTES])

    def _mac(self, body: bytes) -> bytes:
        return blake2b(body, digest_size=MAC_BYTES, key=self._key).digest()


def check_shape(token: object) -> bytes:
    """Check a token's type, version and length, which needs no key. Raises `ForgedToken`."""
    if not isinstance(token, bytes | bytearray | memoryview):
        raise ForgedToken(f"a session token is bytes, not {type(token).__name__}")
    data = bytes(cast("bytes", token))
    if not data:
        raise ForgedToken("the session token is empty")
    if data[0] != VERSION:
        raise ForgedToken(
            f"the session token has version {data[0]}, this host reads version {VERSION}"
        )
    if len(data) < _HEAD_BYTES + MAC_BYTES + 1:
        raise ForgedToken(f"the session token is truncated: it has {len(data)} bytes")
    if len(data) > TOKEN_BYTES_MAX:
        raise ForgedToken(f"the session token has {len(data)} bytes, {TOKEN_BYTES_MAX} at most")
    return data


def _past(body: bytes) -> Past:
    try:
        parts = codec.loads(body)
    except codec.Malformed as error:
        raise ForgedToken(f"the session token cannot be read: {error}") from error
    match parts:
        case [strong, stamp, [*_] as vector] if len(vector) <= 2 * ACTORS_MAX:
            past = valid_past(vector, strong, stamp)
        case _:
            past = None
    if past is None:
        raise ForgedToken("the session token has invalid contents")
    return past


def valid_past(vector: object, strong: Any, stamp: Any) -> Past | None:
    """Return the past with these decoded parts, or None if they are malformed."""
    if not is_list(vector) or len(vector) % 2:
        return None
    if all(type(number) is int and 0 <= number < 1 << 64 for number in (*vector, strong, stamp)):
        return Past(from_flat(vector), strong, stamp)
    return None
