"""Certificates are renewed in their files while the hosts run."""

import datetime as dt
import shutil
from pathlib import Path

import pytest
from cryptography import x509

from quorate.core.wire import MutualTls
from quorate.core.wire.certificates import DAY_S, Certificates
from quorate.core.wire.x509 import certificates
from tests.certificates import dev_certificates
from tests.core.wire.hosts import cluster, connected, make, run, until

pytestmark = pytest.mark.sockets


class HandClock:
    """A clock that the scenario controls."""

    def __init__(self) -> None:
        self.now_s = 1000.0
        self.started_at = dt.datetime.now(dt.UTC).timestamp() - self.now_s

    def monotonic(self) -> float:
        return self.now_s

    def wall(self) -> float:
        return self.started_at + self.now_s


def copied(files: MutualTls, to: MutualTls) -> None:
    """Do what a certificate renewal tool does."""
    for source, target in ((files.cert, to.cert), (files.key, to.key), (files.ca, to.ca)):
        shutil.copyfile(source, target)


def files_in(folder: Path, host_id: str) -> MutualTls:
    folder.mkdir(exist_ok=True)
    return MutualTls(folder / f"{host_id}.pem", folder / f"{host_id}.key", folder / f"{host_id}.ca")


def test_new_connections_in_both_directions_use_the_renewed_files(tmp_path: Path) -> None:
    old = dev_certificates(tmp_path / "old", "ab")
    new = dev_certificates(tmp_path / "new", "ab")
    used = {name: files_in(tmp_path / "used", name) for name in "ab"}

    async def scenario() -> None:
        for name in "ab":
            copied(old[name], used[name])
        a, b = make("a", auth=used["a"]), make("b", auth=used["b"])
        async with cluster(a, b):
            copied(new["a"], used["a"])  # the authority is another one: old and new cannot meet
            for mesh, peer in ((a, "b"), (b, "a")):
                assert mesh.is_up(peer), "a connection that is up is left alone"
                mesh.set_override(peer, mesh.peers[peer].replace("127.0.0.1", "localhost"))
            await until(lambda: a.reachability()["b"]["problem"], "a refuses b's old certificate")
            await until(lambda: b.reachability()["a"]["problem"], "b refuses a's new certificate")
            assert not a.is_up("b")
            assert not b.is_up("a")
            copied(new["b"], used["b"])
            await connected(a, b)
            for mesh in (a, b):
                found = mesh.certificates()
                assert found is not None
                assert (found["problem"], found["renewals"] > 0) == ("", True)

    run(scenario())


def test_mismatched_files_are_not_loaded_and_are_reported_if_they_persist(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    used = files_in(tmp_path / "used", "a")
    copied(dev_certificates(tmp_path / "old", "a")["a"], used)
    new = dev_certificates(tmp_path / "new", "ab")
    expired = dev_certificates(tmp_path / "expired", "a", days=1, starts_days_ago=2)["a"]
    held = Certificates(used, host_id="a", clock=HandClock())
    first = held.client

    def refused(because: str) -> None:
        """The error is reported once, and only if it persists."""
        caplog.clear()
        assert held.client is first
        assert because in held.status()["problem"]
        assert not caplog.records
        for _ in range(3):
            held.on_tick()
        [line] = caplog.messages
        assert because in line
        assert held.client is first

    whole = Path(new["a"].cert).read_bytes()
    Path(used.cert).write_bytes(whole[: len(whole) // 2])
    refused("cannot use the TLS files")
    Path(used.cert).write_bytes(whole)  # the old key is still there
    refused("KEY_VALUES_MISMATCH")
    copied(new["b"], used)
    refused("is for b, not a")
    copied(expired, used)
    refused("is not valid now")
    Path(used.cert).unlink()
    refused("cannot use the TLS files")
    copied(new["a"], used)
    assert held.client is not first
    assert held.status()["problem"] == ""


def test_an_encrypted_key_is_refused_and_nobody_is_asked(tmp_path: Path) -> None:
    from cryptography.hazmat.primitives import serialization as ser

    used = files_in(tmp_path / "used", "a")
    copied(dev_certificates(tmp_path / "old", "a")["a"], used)
    new = dev_certificates(tmp_path / "new", "a")["a"]
    held = Certificates(used, host_id="a", clock=HandClock())
    key = ser.load_pem_private_key(Path(new.key).read_bytes(), None)
    copied(new, used)
    secret = ser.BestAvailableEncryption(b"secret")
    Path(used.key).write_bytes(key.private_bytes(ser.Encoding.PEM, ser.PrivateFormat.PKCS8, secret))
    held.on_tick()
    assert "encrypted" in held.status()["problem"]


def test_the_log_warns_two_weeks_before_the_end_and_once_a_day(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = dev_certificates(tmp_path, "a", days=30, starts_days_ago=0)["a"]
    clock = HandClock()
    held = Certificates(files, host_id="a", clock=clock)
    warned_on: list[int] = []
    for hour in range(32 * 24):
        logged_before = len(caplog.messages)
        held.on_tick()
        clock.now_s += 3600
        warned_on += [hour // 24] * (len(caplog.messages) - logged_before)
    assert warned_on == list(range(16, 32))
    assert str(files.cert) in caplog.messages[0]
    assert "in 13 days" in caplog.messages[0]
    assert "ended on" in caplog.messages[-1]


def test_a_short_lived_certificate_causes_no_warning_once_renewed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    used, clock = files_in(tmp_path / "used", "a"), HandClock()
    (long,) = dev_certificates(tmp_path / "long", "a", days=300).values()

    def renew(name: str) -> None:
        copied(dev_certificates(tmp_path / name, "a", days=3, starts_days_ago=0)["a"], used)
        shutil.copyfile(long.ca, used.ca)

    renew("1")
    held = Certificates(used, host_id="a", clock=clock)
    held.on_tick()
    assert "in 2 days" in caplog.messages[0]
    caplog.clear()
    clock.now_s += 1.5 * DAY_S
    renew("2")
    held.on_tick()
    assert caplog.messages == []
    clock.now_s += 0.9 * DAY_S  # less than a third of its life is left: it is late
    held.on_tick()
    assert len(caplog.messages) == 1


def test_certificate_fields_are_parsed_correctly(tmp_path: Path) -> None:
    for days in (1, 20_000):  # from 2050 on the years have four digits
        for name, files in dev_certificates(tmp_path / str(days), ["a", "b.c"], days=days).items():
            pem = Path(files.cert).read_bytes()
            [ours], theirs = certificates(pem), x509.load_pem_x509_certificate(pem)
            assert ours.ends_at == theirs.not_valid_after_utc.timestamp()
            assert ours.starts_at == theirs.not_valid_before_utc.timestamp()
            assert ours.names == {name}
            authority = Path(files.ca).read_bytes()
            assert certificates(authority)[0].names == {"quorate development"}
            assert len(certificates(pem + b"between\n" + authority)) == 2
            lines = pem.splitlines()
            assert certificates(b"\n".join(lines[:3] + lines[4:])) == []
