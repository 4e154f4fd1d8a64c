"""The handshake, in which two hosts authenticate each other before any message is read.

It is a table-driven state machine without I/O. A refusal has a code and a reason, and no side
effects.

    dialler                                       acceptor
    hello  version cluster from to boot
           sequence nonce about         ->
                                        <-        challenge  version boot nonce about
    proof  HMAC(dialler | transcript)   ->
                                        <-        welcome    HMAC(acceptor | transcript)

The dialler proves itself first, so a caller without the secret never sees a proof made with it. The
transcript holds the version, the cluster, both IDs, both boot IDs, the sequence and both nonces, so
a proof is valid for one connection only. The role prefix prevents reflection. The transcript also
holds both `about` maps, unless the peer sent none: it is then refused for its release, and not for
its secret. With TLS, the certificate proves the ID and the proofs are empty.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Final, cast

from quorate.core.values import codec
from quorate.core.wire.auth import Auth, prove, verify
from quorate.core.wire.peer_metadata import PeerMetadata, checked

PROTOCOL_VERSION: Final = 1
NONCE_BYTES: Final = 32
BOOT_BYTES: Final = 16
ID_CHARS_MAX: Final = 255
REASON_CHARS_MAX: Final = 400
ANYBODY: Final = "*"
"""The target of a hello that only asks for the host's ID. See `outbound.py`."""


class Code(StrEnum):
    """Why a connection was refused or closed."""

    VERSION = "version"
    CLUSTER = "cluster"
    SELF = "self"
    WRONG_HOST = "wrong_host"
    UNKNOWN = "unknown"
    AUTHENTICATION = "authentication"
    MALFORMED = "malformed"
    BUSY = "busy"
    """Another connection with this ID may still be alive. Retry soon."""
    DUPLICATE = "duplicate"
    """Another live process has this host ID."""
    STALE = "stale"
    """A newer connection of the same process exists already."""
    DEADLINE = "deadline"
    CROWDED = "crowded"
    REMOVED = "removed"
    CLOSING = "closing"
    HERE_IS = "here_is"
    """The response to `ANYBODY`. Its text is the host's ID."""


PASSING: Final = frozenset({Code.BUSY, Code.CLOSING, Code.CROWDED, Code.DEADLINE, Code.STALE})
"""Transient refusals, which are not reported to the operator."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A refusal and its reason. It holds no secrets, and can be sent to the peer."""

    code: Code
    text: str


@dataclass(frozen=True, slots=True)
class Send:
    """Put this payload into a HANDSHAKE frame."""

    payload: bytes


@dataclass(frozen=True, slots=True)
class AuthenticatedPeer:
    """An authenticated peer.

    `sequence` orders the connections of one process.
    """

    host_id: str
    boot: bytes
    sequence: int
    about: PeerMetadata = field(default_factory=dict[str, str | int])


Effect = Send | AuthenticatedPeer | Refusal


@dataclass(frozen=True, slots=True)
class LocalIdentity:
    """This side's identity. Each process has a new `boot`, and each handshake calls `about`."""

    host_id: str
    cluster_id: str
    boot: bytes
    auth: Auth
    about: Callable[[str], PeerMetadata] = lambda peer: {}


class State(Enum):
    """The states of a handshake."""

    AWAIT_HELLO = "await hello"
    AWAIT_CHALLENGE = "await challenge"
    AWAIT_PROOF = "await proof"
    AWAIT_WELCOME = "await welcome"
    DONE = "done"
    REFUSED = "refused"


class _Refuse(Exception):
    def __init__(self, code: Code, text: str) -> None:
        super().__init__(text)
        self.refusal = Refusal(code, text)


class Handshake:
    """One side of one handshake: `start()` once, then `on_payload` for every HANDSHAKE frame."""

    def __init__(self, me: LocalIdentity, state: State) -> None:
        self.me = me
        self.state = state
        self.certified: frozenset[str] | None = None
        """The names in the other side's certificate, with TLS; set before the first payload."""
        self._peer = ""
        self._peer_boot = b""
        self._sequence = 0
        self._nonces = (b"", b"")
        self._mine: PeerMetadata = {}
        """The `about` map that was sent."""
        self._theirs: PeerMetadata | None = None
        """The `about` map that was received, or None if the peer sent none."""

    def on_payload(self, payload: bytes) -> list[Effect]:
        """Handle a payload and return its effects. None is valid after `Refusal` or
        `AuthenticatedPeer`.
        """
        try:
            message = _read(payload)
            step = TABLE.get((self.state, message["t"]))
            if step is None:
                raise _Refuse(
                    Code.MALFORMED,
                    f"{message['t']!r:.40} is unexpected in state {self.state.value!r}",
                )
            self.state, effects = step(self, message)
        except _Refuse as no:
            self.state = State.REFUSED
            return [no.refusal]
        return effects

    def _transcript(
        self, role: str, dialler: str, acceptor: str, boots: tuple[bytes, bytes]
    ) -> bytes:
        fields = [role, PROTOCOL_VERSION, self.me.cluster_id, dialler, acceptor, *boots]
        return codec.dumps([*fields, self._sequence, *self._nonces, *self._abouts()])

    def _abouts(self) -> list[dict[str, str | int]]:
        """Return both `about` maps, the dialler's first, or none if the peer sent none."""
        if self._theirs is None:
            return []
        both = [dict(self._mine), dict(self._theirs)]
        return both if isinstance(self, Dialler) else both[::-1]

    def _established(self) -> AuthenticatedPeer:
        return AuthenticatedPeer(self._peer, self._peer_boot, self._sequence, self._theirs or {})

    def _check_certificate(self, host_id: str) -> None:
        if self.certified is not None and host_id not in self.certified:
            names = ", ".join(sorted(self.certified)) or "no name"
            raise _Refuse(
                Code.AUTHENTICATION,
                f"the certificate is for {names}, not for host {host_id!r}",
            )


class Dialler(Handshake):
    """The side that opened the connection, to the host it calls `to`."""

    def __init__(self, me: LocalIdentity, *, to: str, sequence: int, nonce: bytes) -> None:
        super().__init__(me, State.AWAIT_CHALLENGE)
        self._peer = to
        self._sequence = sequence
        self._nonces = (nonce, b"")

    def start(self) -> Send:
        """Return the hello message."""
        me = self.me
        self._mine = me.about(self._peer)
        hello = {
            "t": "hello",
            "version": PROTOCOL_VERSION,
            "cluster": me.cluster_id,
            "from": me.host_id,
            "to": self._peer,
            "boot": me.boot,
            "sequence": self._sequence,
            "nonce": self._nonces[0],
            "about": dict(self._mine),
        }
        return Send(codec.dumps(hello))

    def transcript(self, role: str) -> bytes:
        """Return the bytes that `role` must authenticate."""
        return self._transcript(role, self.me.host_id, self._peer, (self.me.boot, self._peer_boot))

    def on_challenge(self, message: dict[str, Any]) -> tuple[State, list[Effect]]:
        """Answer the acceptor's challenge with a proof of the secret."""
        _check_version(message)
        self._check_certificate(self._peer)
        self._peer_boot = _bytes(message, "boot", BOOT_BYTES)
        self._nonces = (self._nonces[0], _bytes(message, "nonce", NONCE_BYTES))
        if self._peer_boot == self.me.boot:
            raise _Refuse(Code.SELF, "this address leads back to the host that dialled it")
        self._theirs = _about(message)
        proof = prove(self.me.auth, self.transcript("dialler"))
        return State.AWAIT_WELCOME, [Send(codec.dumps({"t": "proof", "proof": proof}))]

    def on_welcome(self, message: dict[str, Any]) -> tuple[State, list[Effect]]:
        """Verify the acceptor's proof."""
        if not verify(self.me.auth, self.transcript("acceptor"), _proof(message)):
            raise _Refuse(Code.AUTHENTICATION, "the peer does not know the cluster secret")
        return State.DONE, [self._established()]


class Acceptor(Handshake):
    """The side that was dialled. `admit` makes the final decision, after authentication."""

    def __init__(
        self,
        me: LocalIdentity,
        *,
        nonce: bytes,
        knows: Callable[[str], bool],
        admit: Callable[[AuthenticatedPeer], Refusal | None],
    ) -> None:
        super().__init__(me, State.AWAIT_HELLO)
        self._nonce = nonce
        self._knows = knows
        self._admit = admit

    def transcript(self, role: str) -> bytes:
        """Return the bytes that `role` must authenticate."""
        return self._transcript(role, self._peer, self.me.host_id, (self._peer_boot, self.me.boot))

    def on_hello(self, message: dict[str, Any]) -> tuple[State, list[Effect]]:
        """Check the dialler's claimed ID and target, and send a challenge."""
        _check_version(message)
        me, peer, to = self.me, _id(message, "from"), _id(message, "to")
        if _id(message, "cluster") != me.cluster_id:
            raise _Refuse(Code.CLUSTER, "the cluster names differ: check `cluster` (--cluster)")
        if to == ANYBODY:
            raise _Refuse(Code.HERE_IS, me.host_id)
        boot = _bytes(message, "boot", BOOT_BYTES)
        if boot == me.boot:
            raise _Refuse(Code.SELF, "this address leads back to the host that dialled it")
        if to != me.host_id:
            raise _Refuse(Code.WRONG_HOST, f"this is not host {to!r}: check the peer's address")
        if peer == me.host_id:
            raise _Refuse(Code.SELF, f"two hosts have the same ID {peer!r}: change one of them")
        self._check_certificate(peer)
        if not self._knows(peer):
            raise _Refuse(Code.UNKNOWN, f"host {peer!r} is not a known peer here: add it first")
        self._peer, self._peer_boot = peer, boot
        self._sequence = _count(message, "sequence")
        self._nonces = (_bytes(message, "nonce", NONCE_BYTES), self._nonce)
        self._mine, self._theirs = me.about(peer), _about(message)
        challenge = {
            "t": "challenge",
            "version": PROTOCOL_VERSION,
            "boot": me.boot,
            "nonce": self._nonce,
            "about": dict(self._mine),
        }
        return State.AWAIT_PROOF, [Send(codec.dumps(challenge))]

    def on_proof(self, message: dict[str, Any]) -> tuple[State, list[Effect]]:
        """Verify the dialler's proof, and admit or refuse it."""
        if not verify(self.me.auth, self.transcript("dialler"), _proof(message)):
            raise _Refuse(
                Code.AUTHENTICATION,
                "authentication failed, because of a different secret or a replay; check the "
                "cluster secret",
            )
        established = self._established()
        refusal = self._admit(established)
        if refusal is not None:
            return State.REFUSED, [refusal]
        welcome = {"t": "welcome", "proof": prove(self.me.auth, self.transcript("acceptor"))}
        return State.DONE, [Send(codec.dumps(welcome)), established]


Step = Callable[[Any, dict[str, Any]], tuple[State, list[Effect]]]

TABLE: Final[dict[tuple[State, str], Step]] = {
    (State.AWAIT_HELLO, "hello"): Acceptor.on_hello,
    (State.AWAIT_CHALLENGE, "challenge"): Dialler.on_challenge,
    (State.AWAIT_PROOF, "proof"): Acceptor.on_proof,
    (State.AWAIT_WELCOME, "welcome"): Dialler.on_welcome,
}


def encode_reason(refusal: Refusal) -> bytes:
    """The payload of a CLOSE or NOTICE frame."""
    return codec.dumps({"code": refusal.code.value, "text": refusal.text[:REASON_CHARS_MAX]})


def decode_reason(payload: bytes) -> tuple[str, str]:
    """Decode a CLOSE or NOTICE frame into (code, text), sanitising untrusted bytes."""
    try:
        reason = codec.loads(payload, depth_max=2)
    except codec.Malformed:
        reason = None
    if not isinstance(reason, dict):
        return "malformed", "(an unreadable reason)"
    fields = cast("dict[Any, Any]", reason)
    code, text = str(fields.get("code", ""))[:40], str(fields.get("text", ""))
    return code, "".join(c if c.isprintable() else "?" for c in text[:REASON_CHARS_MAX])


# --- validation of untrusted fields ---------------------------------------------------------------


def _read(payload: bytes) -> dict[str, Any]:
    try:
        message = codec.loads(payload, depth_max=2)
    except codec.Malformed as error:
        raise _Refuse(Code.MALFORMED, f"a handshake frame is {error}") from error
    if not isinstance(message, dict):
        raise _Refuse(Code.MALFORMED, "a handshake frame has no fields")
    fields = cast("dict[Any, Any]", message)
    if not isinstance(fields.get("t"), str):
        raise _Refuse(Code.MALFORMED, "a handshake frame has no type")
    return fields


def _check_version(message: dict[str, Any]) -> None:
    version = message.get("version")
    if version != PROTOCOL_VERSION or type(version) is not int:
        raise _Refuse(
            Code.VERSION,
            f"protocol version {version!r:.20} is not supported; use {PROTOCOL_VERSION}",
        )


def _bytes(message: dict[str, Any], name: str, size: int) -> bytes:
    value = message.get(name)
    if not isinstance(value, bytes) or len(value) != size:
        raise _Refuse(Code.MALFORMED, f"{name!r} must be {size} bytes")
    return value


def _proof(message: dict[str, Any]) -> bytes:
    value = message.get("proof")
    if not isinstance(value, bytes) or len(value) > 64:
        raise _Refuse(Code.MALFORMED, "'proof' must be at most 64 bytes")
    return value


def _id(message: dict[str, Any], name: str) -> str:
    value = message.get(name)
    if not isinstance(value, str) or not 0 < len(value) <= ID_CHARS_MAX:
        raise _Refuse(
            Code.MALFORMED, f"{name!r} must be a string of 1 to {ID_CHARS_MAX} characters"
        )
    return value


def _about(message: dict[str, Any]) -> PeerMetadata | None:
    if "about" not in message:
        return None
    try:
        return checked(message["about"])
    except ValueError as error:
        raise _Refuse(Code.MALFORMED, str(error)) from error


def _count(message: dict[str, Any], name: str) -> int:
    value = message.get(name)
    if type(value) is not int or not 0 <= value < 2**63:
        raise _Refuse(Code.MALFORMED, f"{name!r} must be a non-negative integer")
    return value
