"""Loads a host's TLS files, and reloads them when they change.

Each new connection uses the current files, and established connections are unaffected. Files that
are inconsistent, or worse than those in use, are ignored. A problem is logged only if it lasts
until the next tick, because the files may still be being written.
"""

import datetime as dt
import logging
import os
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quorate.core.errors import ConfigError
from quorate.core.system.clock import Clock
from quorate.core.wire.auth import MutualTls, ServerTls
from quorate.core.wire.tls import client_context, server_context
from quorate.core.wire.x509 import Certificate, certificates

log = logging.getLogger("quorate.wire")

DAY_S: Final = 24 * 3600.0
WARN_BEFORE_S: Final = 14 * DAY_S
WARN_AGAIN_S: Final = DAY_S

Marks = tuple[tuple[int, ...], ...]
"""For each file, the status fields that change when it is written or replaced."""


@dataclass(frozen=True, slots=True)
class LoadedCertificates:
    """The contents of the TLS files when they were loaded."""

    client: ssl.SSLContext
    server: ssl.SSLContext
    own: Certificate | None
    """This host's certificate, or None if only OpenSSL can parse it."""
    authority_ends_at: float | None
    """When the last of the CA certificates expires, after which no peer is trusted."""


class Certificates:
    """A host's current TLS contexts. Raises `ConfigError` if the files are unusable at startup."""

    def __init__(self, files: MutualTls | ServerTls, *, host_id: str, clock: Clock) -> None:
        self._files = files
        self._host_id = host_id
        self._clock = clock
        self._marks = _marks(files)
        self._loaded = _load(files, None)
        self._reported = ""
        self._warned_at: float | None = None
        self.renewals = 0
        self.problem = ""
        """Why the current files are not in use, or "" if they are."""

    @property
    def client(self) -> ssl.SSLContext:
        """The context for a new outbound connection."""
        self._reload_if_changed()
        return self._loaded.client

    @property
    def server(self) -> ssl.SSLContext:
        """The context for a new inbound connection."""
        self._reload_if_changed()
        return self._loaded.server

    # --- renewal ----------------------------------------------------------------------------------

    def _reload_if_changed(self) -> None:
        marks = _marks(self._files)
        if marks != self._marks:
            self._renew(marks)

    def _renew(self, marks: Marks) -> None:
        """Load the changed files, if they are consistent and no worse than those in use."""
        try:
            loaded = _load(self._files, _no_password)
        except ConfigError as error:
            self._marks, self.problem = marks, str(error)
            return
        if _marks(self._files) != marks:
            return  # still being written; the next check reloads them
        self._marks, self.problem = marks, self._objection(loaded.own)
        if not self.problem:
            self._loaded, self._reported = loaded, ""
            self.renewals += 1
            log.info("reloaded the TLS files: %s", self._files.cert)

    def _objection(self, new: Certificate | None) -> str:
        old = self._loaded.own
        if new is None or old is None:
            return ""
        now = self._clock.wall()
        if self._host_id in old.names and self._host_id not in new.names:
            names = ", ".join(sorted(new.names)) or "nobody"
            return f"the new certificate in {self._files.cert} is for {names}, not {self._host_id}"
        if old.starts_at <= now < old.ends_at and not new.starts_at <= now < new.ends_at:
            return f"the new certificate in {self._files.cert} is not valid now"
        return ""

    # --- warnings and status ----------------------------------------------------------------------

    def on_tick(self) -> None:
        """Check the files, and log lasting problems and upcoming expiries."""
        before = self.problem
        if before:
            self._renew(_marks(self._files))
        else:
            self._reload_if_changed()
        if self.problem and self.problem == before and self.problem != self._reported:
            self._reported = self.problem
            log.warning(
                "the changed TLS files are not used, and the old ones stay in use: %s", self.problem
            )
        self._warn()

    def _ending(self) -> dict[str, float]:
        """Return the expiry times of whichever of "own" and "authority" expire soon."""
        own, wall = self._loaded.own, self._clock.wall()
        before_s = WARN_BEFORE_S
        if own is not None and self.renewals:  # renewed certificates may be short-lived
            before_s = min(before_s, (own.ends_at - own.starts_at) / 3)
        ends = (
            ("own", None if own is None else own.ends_at, before_s),
            ("authority", self._loaded.authority_ends_at, WARN_BEFORE_S),
        )
        return {which: at for which, at, early_s in ends if at is not None and at - wall < early_s}

    def _warn(self) -> None:
        now = self._clock.monotonic()
        if self._warned_at is not None and now - self._warned_at < WARN_AGAIN_S:
            return
        wall, paths = self._clock.wall(), {"own": self._files.cert, "authority": self._files.ca}
        soon = [
            f"the certificate in {paths[which]} {_until(ends_at, wall)}"
            for which, ends_at in self._ending().items()
        ]
        if soon:
            self._warned_at = now
            log.warning(
                "%s: write a new one into the file, which is reloaded automatically; no "
                "connection can be made with an expired certificate",
                ", and ".join(soon),
            )

    def status(self) -> dict[str, Any]:
        """Return `own_ends_at`, `authority_ends_at`, `ending`, `renewals` and `problem`.

        Times are Unix seconds, or None if unknown.
        """
        own = self._loaded.own
        return {
            "own_ends_at": None if own is None else own.ends_at,
            "authority_ends_at": self._loaded.authority_ends_at,
            "ending": list(self._ending()),
            "renewals": self.renewals,
            "problem": self.problem,
        }


def _load(files: MutualTls | ServerTls, password: Callable[[], str] | None) -> LoadedCertificates:
    """Raises ConfigError for files that cannot be used."""
    server = server_context(files, password)
    # A server-only certificate is never used to dial.
    client = server if isinstance(files, ServerTls) else client_context(files, password)
    try:
        own = certificates(Path(files.cert).read_bytes())
        authorities = certificates(Path(files.ca).read_bytes()) if files.ca else []
    except OSError as error:
        raise ConfigError(f"the TLS files cannot be read: {error}") from error
    ends_at = max((one.ends_at for one in authorities), default=None)
    return LoadedCertificates(client, server, own[0] if own else None, ends_at)


def _marks(files: MutualTls | ServerTls) -> Marks:
    return tuple(_mark(path) for path in (files.cert, files.key, files.ca) if path)


def _mark(path: Path | str) -> tuple[int, ...]:
    try:
        found = os.stat(path)
    except OSError:
        return ()
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def _no_password() -> str:
    """Reject an encrypted key, because a running host cannot prompt for its password."""
    raise ConfigError("the key is encrypted: a running host can reload only an unencrypted key")


def _until(ends_at: float, wall: float) -> str:
    day = dt.datetime.fromtimestamp(ends_at, dt.UTC).strftime("%Y-%m-%d %H:%M UTC")
    days = int((ends_at - wall) / DAY_S)
    return f"ended on {day}" if ends_at <= wall else f"ends on {day}, in {days} days"
