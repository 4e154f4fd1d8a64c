"""`quorate certs`, and the examples that depend on it."""

import asyncio
import re
import ssl
from pathlib import Path
from urllib.request import urlopen

import pytest

from quorate import Host, TlsFiles
from quorate.core.wire.port_allocator import free_addresses
from quorate.core.wire.x509 import certificates
from quorate.hosts.cli.parser import build
from quorate.hosts.cli.settings import gather
from tests.hosts.client.cluster_support import scenario, until
from tests.live.processes import answer, quorate
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

FOLDER = Path("certs")


@pytest.fixture(autouse=True)
def made(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert "Next: quorate certs host" in quorate("certs", "init").stdout
    certs("host a --name {id}.Example --name localhost --name shop")
    certs("host b --days 20")


def certs(line):
    return [row["id"] for row in answer("certs", *line.split())["certificates"]]


def files():
    return {
        path.name: (path.read_bytes(), path.stat().st_mode & 0o777) for path in FOLDER.iterdir()
    }


def read(id_):
    return certificates((FOLDER / f"{id_}.pem").read_bytes())[0]


@scenario
async def test_hosts_and_strict_clients_take_them_also_when_they_are_renewed():
    peers = dict(zip("ab", free_addresses(2), strict=True))
    old_client = ssl.create_default_context(cafile="certs/ca.pem")
    old_client.verify_flags |= ssl.VERIFY_X509_STRICT

    def host(id_):
        own = (f"certs/{id_}.pem", f"certs/{id_}.key")
        tls = {"tls": TlsFiles(*own, "certs/ca.pem"), "admin_tls": TlsFiles(*own)}
        return Host(id_, data=id_, peers=peers, admin="127.0.0.1:0", **tls)

    async with host("a") as a:
        await asyncio.to_thread(certs, "renew a ca --days 5000")
        await until(lambda: a.status()["certificates"]["own_ends_at"] == read("a").ends_at)
        async with host("b") as b:  # which the authority signed before it was renewed
            await b.ready(120)
        url = f"{a.admin_address}/livez"
        with await asyncio.to_thread(urlopen, url, context=old_client) as got:
            assert got.status == 200


def test_renewal_keeps_keys_names_lengths_and_rights():
    assert {mode for name, (_, mode) in files().items() if name.endswith(".key")} == {0o600}
    (FOLDER / "b.pem").chmod(0o640)
    (FOLDER / "both.pem").write_bytes(files()["a.pem"][0] + files()["a.key"][0])
    before, old = files(), read("b")
    assert certs("renew --within 10") == []
    assert certs("renew --within 30") == ["b"]
    assert certs("renew") == ["a", "b"]
    assert {name for name, now in files().items() if now != before[name]} == {"a.pem", "b.pem"}
    assert files()["b.pem"][1] == 0o640
    assert read("a").names == {"a", "a.example", "localhost", "shop"}
    assert read("b").ends_at - read("b").starts_at == old.ends_at - old.starts_at


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("init", "already exists"),
        ("host c a", "already exists"),
        ("host ca", "is the authority"),
        ("host ../c", "is not usable"),
        ("host c --name b", "could pose as it"),
        ("host shop", "could pose as it"),
        ("host c --name c.example:7501", "without a port"),
        ("host c --days nan", "must be above 0"),
        ("host c --dir nowhere", "quorate certs init"),
        ("init --dir certs/a.pem", "File exists"),
        ("renew a c", "c.pem is not"),
    ],
)
def test_a_refused_certificate_command_changes_nothing(line, why):
    before, done = files(), quorate("certs", *line.split())
    assert (done.returncode, files()) == (2, before)
    assert why in done.stderr


def test_an_authority_that_cannot_sign_is_refused():
    certs("renew ca --days 1e-12")
    assert "certs renew ca" in quorate("certs", "host", "c").stderr
    assert certs("renew a ca --days 9") == ["ca", "a"]
    (FOLDER / "a.key").replace(FOLDER / "ca.key")
    assert "does not match the certificate" in quorate("certs", "renew").stderr


@pytest.mark.parametrize("name", ["compose.yaml", "kubernetes.yaml", "quorate@.service"])
def test_the_options_of_an_example_make_a_host(name):
    for role in ("admin", "operate", "application", "read"):
        (FOLDER / f"{role}.token").write_text(role * 8)
    text = (ROOT / "examples" / "operate" / name).read_text()
    text = re.sub(r"%i|\$\(HOST_ID\)", "a", re.sub("/keys/|/etc/quorate/", "certs/", text))
    text = text.replace("$(ADVERTISE)", "a:7400")
    values = gather(build().parse_args(["host", *re.findall(r"--[a-z-]+=[^\s\],\"]+", text)]))
    settings = Host(values.pop("id"), **values).settings
    assert settings.tls and settings.admin_tls and settings.admin_token
