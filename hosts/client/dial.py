"""Finds a host that can serve the client, and opens a WebSocket to it.

This is the only client module that uses aiohttp.

Invariants:
- The token is sent only to the addresses that the program gave, and to the peer addresses that
  those hosts reported. A reported address is never used with less encryption.
- A host that reaches a majority is preferred to one that does not.
- A host of another cluster, or of a release before `PREVIOUS_RELEASE`, is never used.
"""

import asyncio
import ipaddress
import os
import socket
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack, suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple, cast
from urllib.parse import quote

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from quorate.core.errors import (
    ConfigError,
    NotCommitted,
    QuorateError,
    Unsupported,
)
from quorate.core.system import platform
from quorate.core.values import typed
from quorate.core.version import PREVIOUS_RELEASE, VERSION
from quorate.core.wire.address import join
from quorate.core.wire.dialler import NEXT_ADDRESS_S, Resolver, family_of, new_socket
from quorate.core.wire.tls import explain_failures
from quorate.hosts.client import frames
from quorate.hosts.client.auth_failures import RejectedHosts
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.settings.value_checks import checked_path, refuse_credentials

CLOSE_S = 0.2
ASK_AGAIN_S = 0.1
LEARNED_ADDRESSES_MAX = 64
REFUSALS = {
    401: "the token is missing or was rejected: get a valid admin token, and pass it as token=",
    403: "it has no admin token, and serves loopback names only",
    404: "it is not a quorate host, or its release is too old to serve clients",
    400: f"it does not speak {frames.PROTOCOL}: upgrade the hosts to {PREVIOUS_RELEASE} or later, "
    "or use the release that they have",
}


class _HostTooOld(ConfigError):
    """The host runs a release before `PREVIOUS_RELEASE`."""


class Address(NamedTuple):
    """The address of a host's admin API."""

    name: str
    port: int
    tls: bool
    many: bool = False
    """Whether each IP address of the name is a separate host."""
    ip: str = ""

    def __str__(self) -> str:
        return join(self.ip or self.name, self.port)


def addresses_of(hosts: object, *, tls: bool) -> list[Address]:
    """Parse a comma-separated list of admin addresses. Raises `ConfigError`."""
    refuse_credentials(str(hosts), "invalid hosts")
    found: list[Address] = []
    for text in hosts.split(",") if isinstance(hosts, str) else [""]:
        scheme, _, rest = text.strip().removesuffix("/").rpartition("://")
        name, _, port = rest.rpartition(":")
        many, name = name.startswith("dns:"), name.removeprefix("dns:").strip("[]")
        named = name and all(letter.isalnum() or letter in ".-_:" for letter in name)
        if not (named and port.isdecimal() and len(port) < 6 and 0 < int(port) < 65536):
            raise ConfigError(
                f'invalid hosts {hosts!r}: give admin addresses, such as "a:7501,b:7501" or '
                '"dns:name:7501"'
            )
        if scheme not in (("", "https") if tls else ("", "http", "https")):
            raise ConfigError(f"{text!r}: use https://; http:// is allowed only without ca=")
        found.append(Address(name, int(port), tls or scheme == "https", many))
    return found


def usable_peers(announced: list[str], *, tls: bool, local: bool) -> list[Address]:
    """Return the announced addresses to which a client may send its token.

    Args:
        announced: The admin addresses that a host gave for its peers.
        tls: Whether the client reached that host over TLS. If so, plain HTTP is excluded.
        local: Whether it reached that host over loopback. If not, loopback is excluded.
    """
    found: list[Address] = []
    for text in announced[:LEARNED_ADDRESSES_MAX]:
        with suppress(ConfigError):
            found += addresses_of(text, tls=False)[:1]
    return [one for one in found if (one.tls or not tls) and (local or not _is_local(one.name))]


def _is_local(name: str) -> bool:
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        return name == "localhost"
    return address.is_loopback or address.is_unspecified


class Identity(NamedTuple):
    """The answer to `group.identity`."""

    group: str = ""
    """Empty while the host has no group, or while no host has reported its group."""
    first_revision: int = 0
    went_back: bool = False


def identity_of(answer: object) -> Identity:
    """Return a host's answer, or raise it if it is an error."""
    if isinstance(answer, QuorateError):
        raise answer
    return Identity(*typed.read(answer, tuple[str, int, bool], "the identity of a group"))


class Connection:
    """A WebSocket connection to one host."""

    def __init__(self, address: Address, ws: aiohttp.ClientWebSocketResponse) -> None:
        self.address = address
        self._ws = ws
        self.host_id = self.cluster = ""
        self.release = ""
        self.calls_max = frames.CALLS_MAX
        self.calls = frozenset[str]()
        """The calls that the host has announced."""
        self.serves = False
        """Whether the host knew a leader and reached a majority at the last pulse."""
        self.revision = self.applied_index = self.frames_heard = self.frames_sent = 0
        self.heartbeat_at = float("-inf")
        """When the last heartbeat arrived, by the event loop's clock."""
        self.identity = Identity()
        self.is_new_group = False
        """Whether the host's group does not continue the history that this client has seen."""
        self.notes: deque[frames.Request] = deque()
        """Frames to send about calls that are open on this connection."""
        self.tells: dict[int, Callable[[str | frames.PassedTell], object]] = {}
        """By call, for each tell that the host has accepted and not finished: the function that
        gets "" when the tell has ended, a `PassedTell`, or else why the connection was lost."""
        self.tells_ended = asyncio.Event()
        self.peers: list[Address] | None = None
        """The other members, once this one has named them over a direct connection."""
        self.has_peers = False
        """Whether the host's group has other members."""
        self.is_deliberate = True
        """Whether an operator began the host's group."""
        self.leaving = asyncio.Event()
        self.silent = asyncio.Event()
        """Set while a pulse is overdue and nothing else arrives either."""
        self.grace_s = 0.0
        """How long the host still answers after `leaving` was set."""
        self.successor: Connection | None = None
        """The connection to use next: to the leader, or to a host that has lost this one too."""

    def explain(self, error: QuorateError) -> QuorateError:
        """Return the host's error, with the advice to upgrade if its release is the cause."""
        if isinstance(error, Unsupported):
            return Unsupported(
                f"host {self.host_id!r} runs an earlier release ({self.release}) that does not "
                f"support this: upgrade the hosts ({error})"
            )
        return error

    async def ask(self, name: str, timeout_s: float, argument: object) -> object:
        """Make a call before the connection is in use, and return its answer or error."""
        body = pack((argument,), name)
        await self.send([frames.Request(frames.CALL, 0, int(timeout_s * 1000), name, body)])
        while not (replies := await self.receive()):
            pass
        return unpack(replies[0].body)

    async def send(self, batch: list[frames.Request]) -> None:
        """Send up to `BATCH_FRAMES_MAX` frames in one message. Raises `OSError`."""
        self.frames_sent += len(batch)
        await self._ws.send_bytes(frames.write(batch))

    async def receive(self) -> list[frames.Reply]:
        """Return the replies in the next message, and handle its notices.

        Raises `OSError`, `Malformed`.
        """
        message = await self._ws.receive()
        if message.type is not aiohttp.WSMsgType.BINARY:
            raise ConnectionError("the connection ended")
        replies: list[frames.Reply] = []
        for reply in frames.read_replies(message.data):
            self.revision = max(self.revision, reply.revision)
            self.applied_index = reply.applied_index
            if reply.kind == frames.HEARTBEAT:  # it does not prove that the host hears this client
                self.heartbeat_at = asyncio.get_running_loop().time()
                continue
            self.frames_heard += 1
            self.silent.clear()
            if reply.kind < frames.HOSTS or reply.kind == frames.TOLD:  # it follows an answer
                replies.append(reply)
            elif reply.kind == frames.HOSTS:
                self._on_hosts(
                    *typed.read(unpack(reply.body), tuple[list[Any], list[str]], "hosts")
                )
            elif reply.kind == frames.ABOUT:
                about = typed.read(unpack(reply.body), dict[str, Any], "an announcement")
                self.release = typed.read(about.get("release"), str, "a release")
                self.calls = frozenset(typed.read(about.get("calls"), list[str], "the calls"))
                self.calls_max = typed.read(about.get("calls_max"), int, "a limit")
                self.is_deliberate = typed.read(about.get("deliberate"), bool, "a flag")
            else:
                self.grace_s = typed.read(unpack(reply.body), float, "a grace period")
                self.leaving.set()
        return replies

    def end_tells(self, reports: Iterable[int | tuple[int, int]], why_lost: str = "") -> None:
        """Report the end of tells to their functions in `tells`."""
        for report in reports:
            id_, number = (report, None) if isinstance(report, int) else report
            if (on_end := self.tells.pop(id_, None)) is not None:
                on_end(why_lost if number is None else frames.PassedTell(self.host_id, number))
        if not self.tells:
            self.tells_ended.set()

    def _on_hosts(self, route: list[Any], announced: list[str]) -> None:
        self.has_peers = bool(announced)
        info = self._ws.get_extra_info
        if not route or route != frames.route_of(info("sockname"), info("peername")):
            return  # behind a proxy or a tunnel, the same addresses may belong to other machines
        self.peers = usable_peers(announced, tls=self.address.tls, local=_is_local(route[2]))

    def on_pulse(self, answer: object) -> None:
        """Record the host's answer to a pulse, or raise it if it is an error."""
        if isinstance(answer, QuorateError):
            raise answer
        self.host_id, self.cluster, self.serves = typed.read(
            answer, tuple[str, str, bool], "a pulse"
        )

    async def close(self) -> None:
        """Close the connection within `CLOSE_S`, even if the host does not respond."""
        with suppress(OSError):
            async with asyncio.timeout(CLOSE_S):
                await self._ws.close()


class Dialler:
    """Chooses a host and connects to it. `silence_s` is the time that each host has to answer.

    Raises:
        ConfigError: An address, the token or the CA file is invalid.
    """

    def __init__(
        self, hosts: str, token: str | None, ca: str | Path | None, silence_s: float, discover: bool
    ) -> None:
        self._discover = discover
        self._resolver = Resolver()
        self._learned: list[Address] = []
        self.refusals = RejectedHosts()
        self._addresses = addresses_of(hosts, tls=ca is not None)
        if token is not None and not (type(token) is str and token.strip().isprintable()):
            raise ConfigError(
                "token= must be an admin token of the hosts, as a single line of text"
            )
        self._headers = {} if token is None else {"Authorization": f"Bearer {token.strip()}"}
        name = quote(process_name(), errors="replace")
        self._headers[frames.CLIENT_HEADER] = f"{VERSION} {name}"
        ca = ca and checked_path(ca, "ca=")  # An empty string selects the system's authorities.
        try:
            self._tls = None if ca is None else _tls_context(ca)
        except OSError as error:
            raise ConfigError(f"the file {str(ca)!r} of ca= cannot be used: {error}") from error
        self.silence_s = silence_s
        self._http: aiohttp.ClientSession | None = None
        self._last: Connection | None = None
        self.group = ""
        """The ID of the group in use, once a host has reported it."""

    @property
    def has_alternatives(self) -> bool:
        """Whether more than one host is known."""
        learned = self._discover and (self._learned or (self._last and self._last.peers))
        return bool(learned) or len(self._addresses) > 1 or self._addresses[0].many

    async def find(self, revision: int, *, or_cut_off: bool = True, only: str = "") -> Connection:
        """Connect to a host, trying each in turn and starting after the last one used.

        Args:
            revision: The revision that the host should have reached.
            or_cut_off: Whether to fall back to a host that reaches no majority.
            only: The announced address of the one host to try, if this client may use it.

        Raises:
            NotCommitted: No host could be used. The message gives the reason for each.
            ConfigError: The same, but at least one host rejected this client's configuration.
        """
        return self._adopt(await self._search(revision, or_cut_off=or_cut_off, only=only))

    def _adopt(self, connection: Connection) -> Connection:
        self._last = connection
        self.group = connection.identity.group or self.group
        return connection

    async def replace_if_lost(self, present: Connection, revision: int) -> Connection | None:
        """Connect to another host, and return that connection if the host has lost `present` too.

        A client cannot tell a vanished host from a busy one. The other hosts can, because a busy
        host sends them heartbeats from a thread.
        """
        with suppress(QuorateError, OSError):
            async with AsyncExitStack() as cleanup:
                witness = await self._search(revision, or_cut_off=False)
                cleanup.push_async_callback(witness.close)
                while present.silent.is_set():
                    async with asyncio.timeout(self.silence_s):
                        answer = await witness.ask(
                            "group.has_lost", self.silence_s, present.host_id
                        )
                    if answer is True and present.silent.is_set():
                        cleanup.pop_all()
                        return self._adopt(witness)
                    await asyncio.sleep(ASK_AGAIN_S)
        return None

    async def _search(self, revision: int, *, or_cut_off: bool, only: str = "") -> Connection:
        failed: dict[Address, Exception] = {}
        addresses = await self._resolved(failed)
        if self._last is not None and self._last.address in addresses:
            at = addresses.index(self._last.address) + 1
            addresses = addresses[at:] + addresses[:at]
        if self._discover and self._last is not None and self._last.peers is not None:
            self._learned = self._last.peers
        named = {str(one) for one in addresses}
        addresses += [one for one in self._learned if str(one) not in named]
        if (last := self._last) is not None and last.silent.is_set() and last.address in addresses:
            addresses.remove(last.address)  # it would delay the others by `silence_s`
            addresses += [last.address] if or_cut_off else []
        if only:
            addresses = [one for one in addresses if str(one) == only]
        refused = False
        for content in (False, True) if or_cut_off else (False,):
            for address in (one for one in addresses if one not in failed):
                try:
                    async with asyncio.timeout(self.silence_s):
                        found = await self._greeted(address, revision)
                except (OSError, UnicodeError, aiohttp.ClientError, QuorateError) as error:
                    failed[address] = self._explain(address, error)
                    if _is_refusal(error):
                        self.refusals.on_refused(str(address), str(failed[address]))
                        # A certificate need not be valid for an address that was only discovered.
                        is_token = isinstance(error, aiohttp.WSServerHandshakeError)
                        refused = refused or is_token or str(address) in named
                    continue
                self.refusals.on_connected(str(address))
                if found.serves or content:
                    return found
                if self._discover and self._last is None and found.peers:  # they may serve
                    known = {str(one) for one in addresses}
                    addresses += [one for one in found.peers if str(one) not in known]
                await found.close()
        reasons = "; ".join(f"{at}: {why}" for at, why in failed.items())
        self.refusals.on_no_host(asyncio.get_running_loop().time(), refused=refused and or_cut_off)
        is_wrong = any(isinstance(why, ConfigError) for why in failed.values())
        raise (ConfigError if is_wrong else NotCommitted)(f"no host can be reached ({reasons})")

    def _explain(self, address: Address, error: Exception) -> Exception:
        hint = self._resolver.timeout_hint(address.name)
        return _explained(error) if str(error) else NotCommitted(f"no answer{hint}")

    async def _resolved(self, failed: dict[Address, Exception]) -> list[Address]:
        for address in (*self._addresses, *self._learned):  # slow lookups then overlap
            self._resolver.refresh(address.name)
        found: list[Address] = []
        for address in self._addresses:
            if not address.many:
                found.append(address)
                continue
            try:
                async with asyncio.timeout(self.silence_s):
                    ips = await self._resolver.resolve(address.name)
                found += [address._replace(ip=ip) for ip in ips]
            except OSError as error:
                failed[address] = self._explain(address, error)
        return found

    async def _greeted(self, address: Address, revision: int) -> Connection:
        if self._http is None:
            connector = aiohttp.TCPConnector(
                resolver=_AiohttpResolver(self._resolver),
                use_dns_cache=False,
                happy_eyeballs_delay=NEXT_ADDRESS_S,
                socket_factory=new_socket,
            )
            self._http = aiohttp.ClientSession(connector=connector, middlewares=(_no_redirect,))
        if address.tls and self._tls is None:
            self._tls = _system_tls_context(None)
        ws = await self._http.ws_connect(
            f"{'https' if address.tls else 'http'}://{address}{frames.PATH}",
            protocols=(frames.PROTOCOL,),
            headers=self._headers,
            ssl=self._tls or True,
            server_hostname=address.name if address.tls else None,
            max_msg_size=frames.MESSAGE_BYTES_MAX,
        )
        found = Connection(address, ws)
        try:
            pulse = await found.ask("pulse", self.silence_s / 2, revision)
            _check_release(found.release)  # a host announces it before its first answer
            found.on_pulse(pulse)
            if self._last is not None and found.cluster != self._last.cluster:
                raise ConfigError(
                    f"it belongs to cluster {found.cluster!r}, not {self._last.cluster!r}"
                )
            await self._identify(found, revision)
        except BaseException:
            await found.close()
            raise
        return found

    async def _identify(self, found: Connection, revision: int) -> None:
        """Find out whether the host belongs to a new group. Raises `NotCommitted` to skip it."""
        step_s = self.silence_s / 8
        identity = found.identity = identity_of(await found.ask("group.identity", step_s, revision))
        if self.group and not identity.group:
            raise NotCommitted("it is not a member of any group yet")
        found.is_new_group = identity.went_back or self.group not in ("", identity.group)
        if found.is_new_group:
            found.on_pulse(await found.ask("pulse", step_s, 0))
            if not found.serves:  # such as a lost host that turns up after a recovery
                raise NotCommitted(
                    f"it belongs to another group ({identity.group}) without a leader"
                )
            had_peers = self._last is not None and self._last.has_peers
            if had_peers and not (found.has_peers or found.is_deliberate):
                raise NotCommitted(
                    "it has lost its data, and is alone in a new cluster. Start it with an empty "
                    "folder and `--join`, or with `--found` if the former cluster is gone"
                )

    async def close(self) -> None:
        if self._last is not None:
            await self._last.close()
        if self._http is not None:
            await self._http.close()
        await self._resolver.close()


class _AiohttpResolver(AbstractResolver):
    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(hostname=host, host=ip, port=port, family=family_of(ip), proto=0, flags=0)
            for ip in await self._resolver.resolve(host)
        ]

    async def close(self) -> None:
        """Do nothing, because the `Dialler` owns the resolver."""


def _tls_context(ca: str | Path | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca)
    return explain_failures(context, "pass the CA certificate's file as ca=")


_system_tls_context = cache(_tls_context)  # loading the system's authorities is slow


async def _no_redirect(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    response = await send(request)
    if 300 <= response.status < 400:
        response.close()
        raise ConfigError(
            "it redirects, which no quorate host does: connect to the admin port directly"
        )
    return response


def _check_release(release: str) -> None:
    if not frames.is_supported(release):
        raise _HostTooOld(
            f"it runs quorate {release or '?'}, which is too old for a client of {VERSION}: "
            f"upgrade the hosts to {PREVIOUS_RELEASE} or later"
        )


def _is_refusal(error: Exception) -> bool:
    """Whether the host refused the token, or the client the host's certificate or release."""
    if isinstance(error, aiohttp.WSServerHandshakeError):
        return error.status in (401, 403)
    return isinstance(error, aiohttp.ClientConnectorCertificateError | _HostTooOld)


def _explained(error: Exception) -> Exception:
    if isinstance(error, aiohttp.WSServerHandshakeError):
        if error.status in REFUSALS:
            return ConfigError(REFUSALS[error.status])
        return NotCommitted(f"it is not accepting clients (HTTP {error.status})")
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return ConfigError(str(error.certificate_error))
    if isinstance(error, aiohttp.ClientConnectorSSLError):
        return NotCommitted(str(cast("OSError", error).strerror))
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return error.os_error
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return NotCommitted("it closed the connection (if it serves HTTPS, use https:// or ca=)")
    if isinstance(error, aiohttp.ClientResponseError):
        return NotCommitted("its reply is not HTTP: use the host's admin port, not its peer port")
    return error


def process_name() -> str:
    """Return the name under which this process appears as a client and as a holder."""
    return f"{platform.machine_name()}:{os.getpid()}"
