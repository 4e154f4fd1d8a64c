"""The ways in which hosts authenticate: not at all, with a shared secret, or with mutual TLS.

A secret never appears in a message, a log line or a repr.
"""

import hashlib
import hmac
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar

from quorate.core.errors import ConfigError

SECRET_BYTES_MIN = 16


@dataclass(frozen=True, slots=True)
class NoAuth:
    """No authentication. Allowed only on loopback."""


@dataclass(frozen=True, slots=True)
class SharedSecret:
    """Authentication by HMAC-SHA256 with a secret that all hosts share.

    This is allowed only on loopback, because traffic after the handshake is neither encrypted nor
    signed. A secret shorter than 16 bytes raises `ConfigError`.
    """

    secret: bytes = field(repr=False)

    def __post_init__(self) -> None:
        if len(self.secret) < SECRET_BYTES_MIN:
            raise ConfigError(
                f"the cluster secret has {len(self.secret)} bytes, at least {SECRET_BYTES_MIN} "
                "are needed: use secrets.token_urlsafe(32)"
            )


@dataclass(frozen=True, slots=True)
class MutualTls:
    """Mutual TLS. Each certificate is signed by `ca` and names the host ID (SAN DNS, else CN)."""

    cert: Path | str
    key: Path | str
    ca: Path | str


@dataclass(frozen=True, slots=True)
class ServerTls:
    """TLS for a server whose clients are not hosts. Only the server presents a certificate."""

    cert: Path | str
    key: Path | str
    ca: ClassVar[None] = None


Auth = NoAuth | SharedSecret | MutualTls


def auth_from(secret: str | None, tls_files: tuple[str, str, str] | None) -> Auth:
    """Return the method for a secret and the paths of the certificate, its key and the CA."""
    if tls_files is not None:
        return MutualTls(*tls_files)
    return NoAuth() if secret is None else SharedSecret(secret.encode())


def prove(auth: Auth, transcript: bytes) -> bytes:
    """Return the HMAC of the handshake transcript, or b"" without a shared secret."""
    if isinstance(auth, SharedSecret):
        return hmac.new(auth.secret, transcript, hashlib.sha256).digest()
    return b""


def verify(auth: Auth, transcript: bytes, proof: bytes) -> bool:
    """Check `proof` in constant time."""
    return hmac.compare_digest(prove(auth, transcript), proof)
