"""Hosts that change their address, listen on all interfaces, or know no peers yet."""

from pathlib import Path
from typing import Any

import pytest

from quorate import Cluster, ConfigError, Host, TlsFiles, Unavailable
from quorate.core.raft.members import Configuration, Member
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.node.bootstrap.addresses import OwnAddress, PeerBook
from quorate.hosts.node.membership import members
from quorate.hosts.settings.config import Settings
from tests.certificates import dev_certificates
from tests.scenarios import FAST, run_real

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run_real)]

SECRET = "a secret for tests, long enough"


def at(host: Host) -> dict[str, str]:
    """The addresses in the group, as this host knows them."""
    return {member.id: member.address for member in host.members.list()}


async def agreed(cluster: Cluster, addresses: dict[str, str]) -> None:
    """Wait until every host that runs has the group at these addresses, and serves."""
    for host in cluster.hosts.values():
        await host._wait_until(
            lambda host=host: at(host) == addresses or None, 10, f"{host.id}: {at(host)}"
        )
    await cluster.ready()


def only_own(cluster: Cluster, host_id: str, address: str) -> dict[str, str]:
    """Settings that know where this host is now, and the others where they were."""
    return {**cluster.peers, host_id: address}


def deaf_to_addresses(patch: pytest.MonkeyPatch) -> None:
    """Behave like hosts of the first release, which dial only the addresses in the group."""
    patch.setattr(PeerBook, "on_about", lambda self, peer, about: None)


@pytest.mark.parametrize("others", ["of this release", "of the first release"])
async def test_a_host_that_moved_takes_part_again_by_itself(
    others: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if others == "of the first release":
        deaf_to_addresses(monkeypatch)
    async with Cluster.local(3, secret=SECRET, **FAST) as cluster:
        mover = next(h for h in cluster.hosts.values() if not h.runtime.group.leads).id
        await cluster.stop_host(mover)
        new = only_own(cluster, mover, free_addresses(1)[0])
        back = await cluster.restart(mover, peers=new)
        await back.ready()
        await agreed(cluster, new)


async def test_a_majority_that_moved_finds_together_though_each_knows_only_its_own_address() -> (
    None
):
    async with Cluster.local(3, secret=SECRET, **FAST) as cluster:
        await cluster.hosts["a"].kv.put("k", 1)
        await cluster.stop_host("a")
        await cluster.stop_host("b")
        new = dict(zip("ab", free_addresses(2), strict=True))
        for mover in "ab":
            await cluster.restart(mover, peers=only_own(cluster, mover, new[mover]))
        await agreed(cluster, {**cluster.peers, **new})
        assert await cluster.hosts["b"].kv.get("k") == 1


async def test_a_whole_cluster_starts_at_new_addresses_that_its_settings_name() -> None:
    async with Cluster.local(3, secret=SECRET, **FAST) as cluster:
        await cluster.hosts["a"].kv.put("k", 1)
        for host_id in "abc":
            await cluster.stop_host(host_id)
        cluster.peers = dict(zip("abc", free_addresses(3), strict=True))
        for host_id in "abc":
            await cluster.restart(host_id)
        await agreed(cluster, cluster.peers)
        assert await cluster.hosts["c"].kv.get("k") == 1


async def test_two_hosts_swap_their_addresses() -> None:
    async with Cluster.local(3, secret=SECRET, **FAST) as cluster:
        old = dict(cluster.peers)
        await cluster.stop_host("a")
        await cluster.stop_host("b")
        for one, other in ("ab", "ba"):
            await cluster.restart(one, peers=only_own(cluster, one, old[other]))
        await agreed(cluster, {"a": old["b"], "b": old["a"], "c": old["c"]})


async def test_an_address_given_on_purpose_stays_until_the_host_moves(tmp_path: Path) -> None:
    listen, other, elsewhere = free_addresses(3)
    for _ in range(2):
        async with Host.open(tmp_path / "a", listen=listen, **FAST) as host:
            await host.ready()
            if at(host)["a"] != other:
                await host.members.readdress("a", other)
            assert host.runtime.own_address.moved_to(host.configuration) is None
            assert at(host) == {"a": other}
    async with Host.open(tmp_path / "a", listen=elsewhere, **FAST) as host:
        await host._wait_until(lambda: at(host) == {"a": elsewhere} or None, 10, str(at(host)))


def test_a_host_that_moves_back_before_it_knew_that_the_group_had_heard_tells_it_again(
    tmp_path: Path,
) -> None:
    def announced(listen: str, in_group: str) -> str | None:
        """What a host that starts at `listen` has to tell."""
        own = OwnAddress("a", Settings(listen=listen), tmp_path)
        return own.moved_to(Configuration.of([Member("a", in_group)]))

    assert announced("one:1", in_group="one:1") is None
    assert announced("two:1", in_group="one:1") == "two:1"
    assert announced("one:1", in_group="two:1") == "one:1"


def test_an_added_address_is_authoritative_and_a_bootstrap_address_is_a_guess(
    tmp_path: Path,
) -> None:
    in_group = Configuration.of([Member("b", "two:1")])
    for join, advertised in ((True, None), (False, "one:1")):
        (tmp_path / str(join)).mkdir()
        settings = Settings(listen="one:1", join=join, peers={"a": "other:1", "b": "one:1"})
        own = OwnAddress("b", settings, tmp_path / str(join))
        assert own.moved_to(Configuration()) is None
        assert own.moved_to(in_group) == advertised


@pytest.mark.parametrize("address", ["127.0.0.1:0", "0.0.0.0:7401", "[::]:7401", "nowhere"])
async def test_an_address_that_nobody_can_dial_is_refused_and_hurts_nobody(address: str) -> None:
    async with Cluster.local(3, **FAST) as cluster:
        a = cluster.hosts["a"]
        for order in (a.members.add("d", address), a.members.readdress("b", address)):
            with pytest.raises(ConfigError):
                await order
        assert at(a) == cluster.peers


async def test_a_host_lives_with_an_address_in_its_log_that_nobody_can_dial(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Earlier releases let one in."""
    monkeypatch.setattr(members, "check_dialled", lambda address: address)

    async with Cluster.local(3, **FAST) as cluster:
        a = cluster.hosts["a"]
        with pytest.raises(Unavailable):
            await a.members.add("d", "127.0.0.1:0", timeout=0.5)
        await a.kv.put("k", 1)
        await cluster.ready()
        await a.members.remove("d")


# --- a host that listens on every address ---------------------------------------------------------


def tls_of(folder: Path, host_id: str) -> TlsFiles:
    files = dev_certificates(folder / host_id, [host_id])[host_id]
    return TlsFiles(str(files.cert), str(files.key), str(files.ca))


async def test_a_group_of_one_that_listens_everywhere_is_never_found_at_every_address(
    tmp_path: Path,
) -> None:
    tls = tls_of(tmp_path, "a")
    open_to_all: dict[str, Any] = {"listen": "0.0.0.0:0", "tls": tls, **FAST}
    for advertised, host_name in (({}, "127.0.0.1"), ({"advertise": "a.example:0"}, "a.example")):
        async with Host.open(tmp_path / "data", host_id="a", **open_to_all, **advertised) as host:
            await host.ready()
            port = host.address.rpartition(":")[2]
            where = f"{host_name}:{port}"
            assert host.address == (where if advertised else f"0.0.0.0:{port}")
            while at(host) != {"a": where}:
                await host.runtime.changes.wait()


async def test_hosts_that_listen_everywhere_find_each_other_where_they_say(tmp_path: Path) -> None:
    files = dev_certificates(tmp_path, ["a", "b"])

    def made(host_id: str, **more: Any) -> Host:
        one = files[host_id]
        tls = TlsFiles(str(one.cert), str(one.key), str(one.ca))
        where = {"listen": "0.0.0.0:0", "advertise": "127.0.0.1:0"}
        return Host(host_id, data=tmp_path / "data" / host_id, tls=tls, **where, **FAST, **more)

    async with made("a") as a, made("b", join=True) as b:
        await a.ready()
        await a.members.add("b", b.address)
        await b.ready()
        assert at(b) == {"a": a.address, "b": b.address}
        assert all(address.startswith("127.0.0.1:") for address in at(b).values())


def test_where_others_dial_a_host(tmp_path: Path) -> None:
    def announced(**settings: Any) -> tuple[str | None, str]:
        own = OwnAddress("a", Settings(**settings), tmp_path)
        own.on_listening(settings.get("listen", "127.0.0.1:7401").replace(":0", ":7401"))
        return own.address, own.founders()["a"]

    everywhere = {"listen": "0.0.0.0:0"}
    assert announced() == ("127.0.0.1:7401", "127.0.0.1:7401")
    assert announced(**everywhere) == (None, "127.0.0.1:7401")
    assert announced(listen="[::]:7401") == (None, "[::1]:7401")
    assert announced(**everywhere, peers={"a": "0.0.0.0:7401"}) == (None, "127.0.0.1:7401")
    assert announced(**everywhere, peers={"a": "a:9"}) == ("a:9", "a:9")
    assert announced(**everywhere, peers={"a": "a:9"}, advertise="b:8") == ("b:8", "b:8")
    assert announced(**everywhere, advertise="[::5]:0") == ("[::5]:7401", "[::5]:7401")
    for nobody in ("0.0.0.0:7401", "[::]:1", "no port"):
        with pytest.raises(ConfigError):
            Settings(advertise=nobody)


class Reached:
    """A mesh whose links are all up."""

    def __init__(self, peers: dict[str, str], advertised: dict[str, dict[str, str]]) -> None:
        self.peers, self._advertised = peers, advertised

    def is_up(self, peer: str) -> bool:
        return True

    def about(self, peer: str) -> dict[str, str]:
        return self._advertised.get(peer, {})


def test_members_that_do_not_know_their_address_are_found_by_who_reaches_them() -> None:
    at_present = {"b": "b:1", "c": "c:1", "d": "127.0.0.1:4", "e": "e:1", "f": "f:1"}
    mesh: Any = Reached(at_present, {"c": {"address": "127.0.0.1:1"}})
    later: Any = lambda delay_s, callback: None  # noqa: E731
    book = PeerBook("a", mesh, Settings(dial={"f": "127.0.0.1:9"}), later)
    in_group = {"b": "0.0.0.0:1", "c": "127.0.0.1:1", "d": "127.0.0.1:4", "e": "e:2", "f": "[::]:1"}
    book.follow(Configuration.of([Member(peer, address) for peer, address in in_group.items()]))
    assert book.found() == {"b": "b:1"}


# --- joining without knowing anybody --------------------------------------------------------------


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_host_that_knows_nobody_is_taken_in_by_members_that_prove_themselves(
    secret: str | None,
) -> None:
    async with Cluster.local(3, secret=secret, **FAST) as cluster:
        address = free_addresses(1)[0]
        new = await cluster.restart("d", listen=address, peers={}, join=True)
        member = await cluster.hosts["a"].members.add("d", address)
        assert member.role == "voter"
        await agreed(cluster, {**cluster.peers, "d": address})
        assert set(new.runtime.mesh.peers) == set("abc")


async def test_a_host_without_the_secret_is_not_admitted(tmp_path: Path) -> None:
    async with (
        Host("a", data=tmp_path / "a", **FAST) as host,
        Host("b", data=tmp_path / "b", join=True, secret=SECRET, **FAST) as waiting,
    ):
        await host.ready()
        with pytest.raises(Unavailable):
            await host.members.add("b", waiting.address, timeout=1)
        assert waiting.members.list() == []
        assert waiting.runtime.mesh.peers == {}
