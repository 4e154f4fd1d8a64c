"""Certificates for tests of TLS."""

import datetime as dt
from collections.abc import Iterable
from pathlib import Path

from quorate.core.wire.auth import MutualTls
from quorate.core.wire.ca import Authority, pem_of


def dev_certificates(
    folder: Path,
    host_ids: Iterable[str],
    *,
    days: float = 30,
    starts_days_ago: float = 1,
) -> dict[str, MutualTls]:
    """Write a new authority and one certificate per host, with unencrypted keys."""
    folder.mkdir(parents=True, exist_ok=True)
    start = dt.datetime.now(dt.UTC) - dt.timedelta(days=starts_days_ago)
    validity = (start, start + dt.timedelta(days=days))

    def write(path: Path, data: bytes) -> Path:
        path.touch(mode=0o600)
        path.write_bytes(data)
        return path

    authority = Authority.new("quorate development", validity)
    ca_path = write(folder / "ca.pem", pem_of(authority.certificate))
    result: dict[str, MutualTls] = {}
    for host_id in host_ids:
        cert, key = map(pem_of, authority.issue(host_id, ["127.0.0.1"], validity))
        cert_path = write(folder / f"{host_id}.pem", cert)
        result[host_id] = MutualTls(cert_path, write(folder / f"{host_id}.key", key), ca_path)
    return result
