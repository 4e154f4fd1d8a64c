"""A TLS error names the mismatch: between hosts, in a client and in the command."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import quorate
from quorate import Host, TlsFiles
from quorate.core.wire.ca import Authority, pem_of
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.cli.client import AdminClient, Problem
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run_real)]

MISMATCHES = [
    ("foreign", r"signed by an unknown authority \('other CA'\)"),
    ("expired", r"certificate has expired \(its own is valid from .* GMT to .* GMT\)"),
    ("early", "certificate is not yet valid"),
    (None, "the other side does not use TLS"),
]


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    def days(*offsets):
        return tuple(datetime.now(UTC) + timedelta(offset) for offset in offsets)

    monkeypatch.chdir(tmp_path)
    valid, local = days(-9, 99), ["127.0.0.1"]
    own, other = Authority.new("own CA", valid), Authority.new("other CA", valid)
    Path("ca.pem").write_bytes(pem_of(own.certificate))
    for name, (certificate, key) in {
        "a": own.issue("a", local, valid),
        "misnamed": own.issue("c", ["c.example", "127.0.0.9"], valid),
        "unprintable": own.issue("c\n\x1b", [], valid),
        "foreign": other.issue("b", local, valid),
        "expired": own.issue("b", local, days(-2, -1)),
        "early": own.issue("b", local, days(1, 99)),
    }.items():
        Path(f"{name}.pem").write_bytes(pem_of(certificate))
        Path(f"{name}.key").touch(0o600)
        Path(f"{name}.key").write_bytes(pem_of(key))


def files(name, *authority):
    return name and TlsFiles(f"{name}.pem", f"{name}.key", *authority)


async def errors_of_client_and_command(address, ca):
    with pytest.raises(quorate.QuorateError) as of_client:
        async with quorate.connect(address, ca=ca, timeout=1):
            pass
    with pytest.raises(Problem) as of_command:
        async with AdminClient(address, None, 1, ca) as command:
            await command.ask("GET", "/v1/cluster")
    return str(of_client.value), str(of_command.value)


@pytest.mark.parametrize(
    ("certificate", "expected", "name"),
    [
        *((*mismatch, "127.0.0.1") for mismatch in MISMATCHES),
        ("misnamed", r"for '127.0.0.1', only for \['c', 'c.example', '127.0.0.9'\]", "127.0.0.1"),
        ("a", r"not valid for 'localhost', only for \['a', '127.0.0.1'\]", "localhost"),
        ("unprintable", "only for", "127.0.0.1"),
    ],
)
async def test_a_client_and_the_command_name_the_mismatch(certificate, expected, name):
    async with Host("b", data="b", admin="127.0.0.1:0", admin_tls=files(certificate)) as host:
        address = f"{name}:{host.admin_address.rpartition(':')[2]}"
        for message in await errors_of_client_and_command(address, "ca.pem"):
            assert re.search(expected, message) and message.isprintable()
            assert bool(re.search("ca=|--ca", message)) == (certificate == "foreign")


@pytest.mark.parametrize(
    ("scheme", "expected"), [("http", "if it serves HTTPS"), ("https", "unknown authority")]
)
async def test_a_caller_without_the_ca_is_told_to_pass_it(scheme, expected):
    async with Host("a", data="a", admin="127.0.0.1:0", admin_tls=files("a")) as host:
        address = host.admin_address.replace("https", scheme)
        for message in await errors_of_client_and_command(address, None):
            assert expected in message and re.search("ca=|--ca", message)


@pytest.mark.parametrize(
    ("certificate", "expected"), [*MISMATCHES, ("misnamed", "for c, c.example, not for host 'b'")]
)
async def test_both_hosts_report_the_mismatch(certificate, expected, caplog):
    peers = dict(zip("ab", free_addresses(2), strict=True))
    async with (
        Host("a", data="a", peers=peers, tls=files("a", "ca.pem"), **FAST) as a,
        Host("b", data="b", peers=peers, tls=files(certificate, "ca.pem"), **FAST) as b,
    ):
        await until(lambda: re.search(expected, a.runtime.mesh.reachability()["b"]["problem"]))
        hint = "certificate" if certificate else "this host needs TLS too"
        await until(lambda: hint in b.runtime.mesh.reachability()["a"]["problem"])
        assert re.search(expected, caplog.text)
        with pytest.raises(quorate.Timeout, match=expected):
            await a.ready(0.1)


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        (("a.pem", "early.key", "ca.pem"), "key=early.key: the key does not match the certificate"),
        (("a.key", "a.pem", "ca.pem"), "cert=a.key key=a.pem: .* wrong kind"),
        (("a.pem", "a.key", "a.key"), "files ca=a.key: .* wrong kind"),
        (("a.pem", "a.key", "absent.pem"), "files ca=absent.pem: .*No such file"),
    ],
)
async def test_a_host_names_the_unusable_file(paths, expected):
    with pytest.raises(quorate.ConfigError, match=expected):
        await Host("a", data="a", tls=TlsFiles(*paths)).start()
