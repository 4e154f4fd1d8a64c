"""Implements `quorate certs`, which manages a folder with a CA and host certificates.

Invariants: A private key is never replaced. All input is validated before anything is written.
Certificates are replaced atomically, so running hosts may read from the folder.
"""

import argparse
import ipaddress
import json
import os
import re
import stat
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from cryptography import x509

from quorate.core.errors import UsageError
from quorate.core.storage.atomic_files import write_atomically
from quorate.core.storage.permissions import FILE_MODE, FOLDER_MODE
from quorate.core.wire.ca import Authority, Key, Validity, pem_of
from quorate.core.wire.x509 import certificates
from quorate.hosts.operations.formatting.escaping import echo, word
from quorate.hosts.settings.config import check_host_id

CA: Final = "ca"
VALIDITY_DAYS_MAX: Final = 36_500
EARLY: Final = timedelta(hours=1)
"""Certificates are backdated by this much, because other machines' clocks may be behind."""
LOOPBACK: Final = ("127.0.0.1", "::1")
DNS_NAME: Final = re.compile(r"(?=.{1,253}$)(\*\.)?[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
PUBLIC_MODE: Final = 0o644
Made = dict[str, tuple[x509.Certificate, Key | None]]


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return the exit code."""
    for option in ("days", "within"):
        days = getattr(args, option, None)
        if days is not None and not 0 < days <= VALIDITY_DAYS_MAX:
            raise UsageError(
                f"--{option} is {days:g}: it must be above 0 and at most {VALIDITY_DAYS_MAX}"
            )
    folder = Path(args.dir)
    try:
        made = {"init": _init, "host": _host, "renew": _renew}[args.verb](folder, args)
        rows = [_save(folder, id_, *pair) for id_, pair in made.items()]
    except OSError as error:
        raise UsageError(f"{error.filename or folder}: {error.strerror}") from error
    echo(json.dumps({"certificates": rows}) if args.json else _summary(args.verb, folder, rows))
    return 0


def _init(folder: Path, args: argparse.Namespace) -> Made:
    _require_new(folder, CA)
    folder.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
    name = f"quorate authority {os.urandom(4).hex()}"
    authority = Authority.new(name, _validity(timedelta(args.days)))
    return {CA: (authority.certificate, authority.key)}


def _host(folder: Path, args: argparse.Namespace) -> Made:
    authority = _authority(folder)
    made = Made()
    validity = _validity(timedelta(args.days), authority)
    others = _signed(folder, authority)
    for id_ in map(check_host_id, args.ids):
        if id_ == CA:
            raise UsageError(f"{CA}.pem is the authority: give the host another id")
        _require_new(folder, id_)
        names = [_checked(name.replace("{id}", id_)) for name in args.name]
        # A certificate authenticates every host whose ID is among its DNS names.
        for name in names:
            if name != id_ and name in (*others, *args.ids):
                raise UsageError(f"--name {name} is another host's id: {id_} could pose as it")
        for other, certificate in others.items():
            if any(id_ in one.names for one in certificates(pem_of(certificate))):
                raise UsageError(f"{other}.pem names {id_} too: host {other} could pose as it")
        made[id_] = authority.issue(id_, (*names, *LOOPBACK), validity)
    return made


def _renew(folder: Path, args: argparse.Namespace) -> Made:
    authority = _authority(folder)
    made = Made()
    known = _signed(folder, authority)
    for id_ in sorted(args.ids or known.keys() - {CA}, key=lambda id_: (id_ != CA, id_)):
        if id_ not in known:
            raise UsageError(f"{folder / id_}.pem is not a single certificate signed by {CA}.key")
        old = known[id_]
        ends = old.not_valid_after_utc
        if args.within and ends > datetime.now(UTC) + timedelta(args.within):
            continue
        as_before = max(EARLY, ends - old.not_valid_before_utc - EARLY)
        length = timedelta(args.days) if args.days else as_before
        new = authority.renew(old, _validity(length, None if id_ == CA else authority))
        if id_ == CA:
            authority = Authority(new, authority.key)
        made[id_] = (new, None)
    return made


def _validity(length: timedelta, under: Authority | None = None) -> Validity:
    """Return a validity period. It may extend past the CA's, because the CA can be renewed."""
    now = datetime.now(UTC)
    if under is not None and under.certificate.not_valid_after_utc <= now:
        raise UsageError(
            f"the certificate authority has expired: run `quorate certs renew {CA}` first"
        )
    return now - EARLY, now + length


def _checked(name: str) -> str:
    with suppress(ValueError):
        return str(ipaddress.ip_address(name))
    if not DNS_NAME.fullmatch(name.lower()):
        raise UsageError(
            f"--name {name!r}: expected an ASCII DNS name or an IP address, without a port"
        )
    return name.lower()


# --- Files ----------------------------------------------------------------------------------------


def _authority(folder: Path) -> Authority:
    try:
        return Authority.read(*((folder / f"{CA}.{end}").read_bytes() for end in ("pem", "key")))
    except FileNotFoundError as error:
        raise UsageError(
            f"there is no {error.filename}: name the authority's folder with --dir, or make one "
            "with `quorate certs init`"
        ) from error
    except ValueError as error:
        raise UsageError(f"{CA}.pem and {CA}.key in {folder} cannot be used: {error}") from error


def _signed(folder: Path, authority: Authority) -> dict[str, x509.Certificate]:
    """Return, by ID, the certificates that this CA signed and that are alone in their file."""
    found: dict[str, x509.Certificate] = {}
    for path in folder.glob("*.pem"):
        with suppress(ValueError):
            certificate = x509.load_pem_x509_certificate(pem := path.read_bytes())
            if pem.count(b"-----BEGIN") == 1 and authority.has_signed(certificate):
                found[path.stem] = certificate
    return found


def _require_new(folder: Path, id_: str) -> None:
    for path in (folder / f"{id_}.pem", folder / f"{id_}.key"):
        if os.path.lexists(path):
            raise UsageError(
                f"{path} already exists: extend it with `quorate certs renew {id_}`, or move "
                f"{id_}.pem and {id_}.key away first to get a new key"
            )


def _save(folder: Path, id_: str, certificate: x509.Certificate, key: Key | None) -> dict[str, Any]:
    path = folder / f"{id_}.pem"
    key_path = folder / f"{id_}.key"
    if key is not None:
        _write(key_path, pem_of(key), secret=True)
    _write(path, pem_of(certificate), secret=False)
    ends = certificate.not_valid_after_utc.isoformat()
    return {"id": id_, "certificate": str(path), "key": str(key_path), "ends": ends}


def _write(path: Path, data: bytes, *, secret: bool) -> None:
    """Write a file atomically. A replaced certificate keeps its owner and permissions."""
    path = path.resolve()

    def set_permissions(unfinished: Path) -> None:
        if secret:
            path.touch(FILE_MODE, exist_ok=False)  # Fails if another command created the key first.
        old = path.stat() if path.exists() else None
        unfinished.chmod(PUBLIC_MODE if old is None else stat.S_IMODE(old.st_mode))
        if old is not None:
            with suppress(PermissionError):
                os.chown(unfinished, old.st_uid, old.st_gid)

    suffix = f".{os.urandom(4).hex()}.unfinished"
    write_atomically(path, data, suffix=suffix, before_rename=set_permissions)


def _summary(verb: str, folder: Path, rows: list[dict[str, Any]]) -> str:
    lines: list[str] = []
    for row in rows:
        certificate = word(row["certificate"])
        key = word(row["key"])
        lines.append(f"{certificate} is valid until {row['ends'][:10]}")
        if verb == "init":
            lines.append(
                f"Anyone with {key} can issue host certificates: keep it off the hosts' machines."
            )
            lines.append(f"Next: quorate certs host a b c --dir {word(str(folder))}")
        elif verb == "host":
            ca = word(str(folder / f"{CA}.pem"))
            lines.append(
                f"  --id {row['id']} --tls-cert {certificate} --tls-key {key} --tls-ca {ca}"
            )
    if verb == "renew":
        lines.append("Hosts reload the new files automatically." if rows else "Nothing to renew.")
    return "\n".join(lines)
