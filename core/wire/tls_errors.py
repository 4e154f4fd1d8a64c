"""Makes the error of a failed TLS handshake name the mismatch and the remedy.

Only the message changes. OpenSSL alone decides whether a certificate is accepted.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Any, Final

# OpenSSL's X509_V_ERR codes.
WRONG_TIME: Final = (9, 10)
WRONG_AUTHORITY: Final = (2, 7, 18, 19, 20, 21)
WRONG_NAME: Final = (62, 64)
NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")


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
