"""Creates TLS contexts, and reads the host IDs in a peer's certificate.

Both hosts must present a certificate from the cluster's CA. The handshake checks its names against
the host ID, so `check_hostname` is deliberately off.
"""

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import ConfigError
from quorate.core.wire.auth import MutualTls, ServerTls

# OpenSSL's X509_V_ERR codes.
WRONG_TIME: Final = (9, 10)
WRONG_AUTHORITY: Final = (2, 7, 18, 19, 20, 21)
WRONG_NAME: Final = (62, 64)
NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")

Password = Callable[[], str]
"""Returns the password of an encrypted key. Without one, OpenSSL prompts on the terminal."""


def server_context(auth: MutualTls | ServerTls, password: Password | None = None) -> ssl.SSLContext:
    """Create the accepting side's context. Raises `ConfigError` for a missing or invalid file."""
    return _context(auth, ssl.PROTOCOL_TLS_SERVER, password)


def client_context(auth: MutualTls, password: Password | None = None) -> ssl.SSLContext:
    """Create the dialling side's context. Raises `ConfigError` for a missing or invalid file."""
    return _context(auth, ssl.PROTOCOL_TLS_CLIENT, password)


def _context(
    auth: MutualTls | ServerTls, protocol: int, password: Password | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE if auth.ca is None else ssl.CERT_REQUIRED
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION
    files = f"cert={auth.cert} key={auth.key}"
    try:
        context.load_cert_chain(str(auth.cert), str(auth.key), password)
        if auth.ca is not None:
            files = f"ca={auth.ca}"
            context.load_verify_locations(cafile=str(auth.ca))
    except OSError as error:
        problem = str(error)
        if isinstance(error, ssl.SSLError):
            problem = f"a file is not PEM, or holds the wrong kind of data ({error})"
            if error.reason in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
                problem = f"the key does not match the certificate [{error.reason}]"
        raise ConfigError(f"cannot use the TLS files {files}: {problem}") from error
    return explain_failures(context, f"every host needs a certificate from the CA in {auth.ca}")


def explain_failures(context: ssl.SSLContext, ca_remedy: str) -> ssl.SSLContext:
    """Make `context` explain its failed handshakes. `ca_remedy` says how to trust another CA."""

    def do_handshake(connection: Any, *args: Any) -> None:
        try:
            connection.__class__.__base__.do_handshake(connection, *args)
        except ssl.SSLCertVerificationError as error:
            error.strerror = f"{_mismatch(error, connection, ca_remedy)} [{error.reason}]"
            raise
        except ssl.SSLError as error:
            if getattr(error, "reason", None) in NOT_TLS:
                error.strerror = "the other side does not use TLS: use it on both sides or neither"
            raise

    # asyncio and aiohttp discard the connection, and so the certificate, before they raise.
    context.sslobject_class = type("SSLObject", (ssl.SSLObject,), {"do_handshake": do_handshake})
    context.sslsocket_class = type("SSLSocket", (ssl.SSLSocket,), {"do_handshake": do_handshake})
    return context


def _mismatch(error: ssl.SSLCertVerificationError, connection: Any, ca_remedy: str) -> str:
    names = issuer = period = ""
    # Python has no public way to decode a rejected certificate, and only the dialling side has it.
    with suppress(AttributeError, LookupError, TypeError, ValueError, ssl.SSLError):
        fields = connection._sslobj.get_unverified_chain()[0].get_info()
        names = f", only for {[name for _, name in fields.get('subjectAltName', ())]!r:.500}"
        period = f" (its own is valid from {fields['notBefore']} to {fields['notAfter']})"
        issuer = f" ({fields['issuer'][-1][0][1]!r:.100})"
    if error.verify_code in WRONG_NAME:
        return (
            f"its certificate is not valid for {connection.server_hostname!r}{names}: connect by a "
            "name that it has, or issue a new one with `quorate certs host --name`"
        )
    if error.verify_code in WRONG_AUTHORITY:
        return f"its certificate is signed by an unknown authority{issuer}: {ca_remedy}"
    if error.verify_code in WRONG_TIME:
        return f"in its chain, a {error.verify_message}{period}: renew it, or correct the clocks"
    return f"its certificate was rejected: {error.verify_message}"


def certified_ids(ssl_object: Any) -> frozenset[str]:
    """The host ids of the other side's certificate: its SAN DNS names, else its common name."""
    certificate: dict[str, Any] = ssl_object.getpeercert() or {}
    names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]
    if not names:
        parts = [pair for part in certificate.get("subject", ()) for pair in part]
        names = [value for key, value in parts if key == "commonName"]
    return frozenset(names)
