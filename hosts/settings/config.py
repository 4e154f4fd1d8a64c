"""Defines and validates the settings of a host, which come from keywords or a TOML file.

An unknown key, a wrong type or a contradiction raises `ConfigError` before the host starts.
"""

import dataclasses
import difflib
import math
import os
import re
import types
import typing
import warnings
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import ConfigError
from quorate.core.structures.suggestions import did_you_mean
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire import address as addresses
from quorate.hosts.settings.default_timeouts import DRAIN_TIMEOUT_S
from quorate.hosts.settings.roles import TOKEN_CHARS_MIN
from quorate.hosts.settings.text_files import read_toml, token_lines
from quorate.hosts.settings.value_checks import check_placeholder, checked_path, refuse_credentials

LEASE_S_MIN = 0.5
COMMAND_VERSIONS = range(3, COMMAND_VERSION + 1)
"""Those of all releases: a value that an upgrade left behind must not stop a host from starting."""
SECRETS = ("secret", "admin_token", "admin_tokens")
"""Settings whose values must never appear in a log or an error message."""
SHARED = ("cluster", "secret")
"""Settings that must be equal on all hosts, so a rolling upgrade cannot change them."""
ADDRESSES = ("peers", "dial")
"""Settings that map host IDs to addresses."""
MISSPELLING_CUTOFF = 0.82
"""A name with two swapped letters is this similar to `secret`, but `db_secret` is not."""
HOST_ID = re.compile(r"^[a-z0-9][a-z0-9._-]{0,62}$")


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the PEM files for the `tls` or `admin_tls` setting.

    Args:
        certificate: The certificate. For `tls`, its name must be the host's ID. For `admin_tls`, it
            must be valid for the name or address that clients use.
        key: The certificate's private key.
        authority: The certificate authority (CA) that signs the peers' certificates. It is required
            for `tls` and not allowed for `admin_tls`.
    """

    certificate: str
    key: str
    authority: str = ""


@dataclass(frozen=True, slots=True)
class Settings(PublicApi):
    """The settings of a host, apart from its ID and data folder.

    Pass them as keywords to `Host`, `Host.open` or `Cluster.local`, and read them from
    `host.settings`. A name that ends in `_s` is in seconds. An invalid value or combination raises
    `ConfigError`.

    Attributes:
        cluster: The name of the cluster. Hosts of different clusters reject each other.
        listen: The "address:port" on which the host listens for peers. With port 0, the system
            picks a port.
        advertise: The "address:port" that peers dial, if the host listens on a wildcard address
            (`0.0.0.0`, `::`) or is behind NAT. Port 0 means the listening port.
        peers: The initial hosts of the cluster, including this one, as ID -> "address:port". If it
            is empty, the host forms a cluster of one. "dns:name:port" discovers the hosts through
            DNS.
        founders: With DNS discovery, a new cluster is bootstrapped when exactly this many hosts are
            found.
        join: Join a running cluster, and never bootstrap a new one. With the "address:port" of a
            member, the host asks to be added. With several, in a list or separated by commas, it
            asks each that answers. With True, it waits for `quorate member add`.
        leave_on_stop: Leave the cluster at a graceful stop if enough voters remain, and rejoin at
            the next start.
        found: Bootstrap a new cluster without the hosts in `peers` that do not answer. If one of
            those has data of the cluster, the result is two clusters whose hosts reject each other.
        restored: The data folder was put back from a volume snapshot or a disk image, which the
            host cannot detect. It has no vote until it has caught up. Set it for one start only.
        dial: Addresses to dial instead of the members' own, by peer ID, for example those of
            proxies.
        secret: The shared secret that authenticates the hosts of a development cluster on loopback.
        tls: The certificate, key and authority for mutual TLS between hosts, which is required
            beyond loopback.
        admin: The "address:port" on which the admin API listens. None disables the API.
        admin_token: The bearer token of the admin API. A token is required unless the API listens
            on loopback.
        admin_tokens: A bearer token for each role: `read`, `application`, `operate` and `admin`.
            `admin_token` has the last role.
        admin_token_files: The path of a file for each role, which replaces that role's other
            token. Each line has a token and an optional name. The host reloads a changed file.
        admin_tls: The certificate and key of the admin API. If they are set, the API serves only
            HTTPS.
        admin_tls_proxy: Whether a proxy provides TLS for the admin API, which may then serve plain
            HTTP beyond loopback.
        admin_connections_max: The maximum number of open connections to the admin API,
            authenticated or not. The API also uses at most two fifths of the process's file
            descriptor limit.
        audit_data_writes: Whether the audit log also records ordinary writes, such as puts, calls
            and jobs.
        standstill_max_s: How long the event loop may stall before other hosts take over this host's
            leadership and agents. With 0, they take over as soon as they miss its heartbeats.
        timeout_s: The default timeout of calls.
        leader_wait_s: Calls fail with `NoLeader` or `NoQuorum` once no leader has been known for
            this long.
        stop_timeout_s: The time limit for releasing leases and handing over the leadership when the
            host stops.
        client_grace_s: How long the open calls of clients may take to finish before the host stops
            or leaves.
        session_lease_s: The TTL of the host's session lease. Its registrations and locks expire
            with that lease, unless they have their own.
        heartbeat_s: The interval between the leader's heartbeats.
        election_min_s: The shortest election timeout.
        election_max_s: The longest election timeout. Raise both limits on high-latency networks.
        digest_interval_s: How often the hosts compare digests of their replicated state.
        digest_grace_s: How long digests may differ, with no majority for one state, before the
            hosts that see the difference stop serving.
        command_version_max: The newest command version to which the cluster switches by itself. Set
            it to the cluster's version before an upgrade, so that you can roll back until you
            finalize the upgrade. A value from 3 to 11 counts as 12.
        clock_drift_max_ms: Updates from a host are rejected while its clock is ahead by more than
            this many milliseconds.
        store_dead_after_s: How long a host may be unreachable before its store keys are reassigned
            to other hosts.
        agents: The agent classes that this host runs, as "module:Class". The program can register
            more. "*" lets users of the admin API import and run any class.
        agent_lease_s: The TTL of the lease under which this host runs agents. Its agents fail over
            this long after it dies.
        labels: Labels of this host, which the `needs=` option of an agent can require.
        capacity: The resources that this host offers to agents: `memory_mb`, `cpu`, `slots`, or any
            other name used in `resources=`. `memory_mb` and `cpu` are measured if they are omitted.
        drain_timeout_s: How long a stopping host waits for its running steps, jobs and handlers,
            and for its agents and store data to move to other hosts.
        calls_pending_max: The maximum number of agent calls from this host that can wait for an
            answer at once. Further calls raise `Overloaded`.
        inflight_ops_max: The maximum number of commands in flight to the Raft group.
        waiting_ops_max: The maximum number of commands queued behind those in flight. Further ones
            are rejected.
        log_map_bytes_max: The maximum size of the Raft log file. Values below 32 MiB are raised to
            32 MiB. Writes wait while the log frees space, so a small file reduces throughput.
        tune_interpreter: Raise the garbage collector's thresholds, and switch threads every 0.5 ms.
            The change affects the whole process and is permanent. `quorate host` turns it on.
        store_cache_bytes_max: The memory in which all stores and agents' states cache saved keys.
    """

    _quorate_hidden = "listed_peers peers_name"

    cluster: str = "quorate"
    listen: str = "127.0.0.1:0"
    advertise: str | None = None
    peers: Mapping[str, str] | str = field(default_factory=dict[str, str])
    founders: int = 3
    join: bool | str | Sequence[str] = False
    leave_on_stop: bool = False
    found: bool = False
    restored: bool = False
    dial: Mapping[str, str] = field(default_factory=dict[str, str])
    secret: str | None = field(default=None, repr=False)
    tls: TlsFiles | None = None
    admin: str | None = None
    admin_token: str | None = field(default=None, repr=False)
    admin_tokens: Mapping[str, str] = field(default_factory=dict[str, str], repr=False)
    admin_token_files: Mapping[str, str] = field(default_factory=dict[str, str], repr=False)
    admin_tls: TlsFiles | None = None
    admin_tls_proxy: bool = False
    admin_connections_max: int = 1024
    audit_data_writes: bool = False

    standstill_max_s: float = 5.0

    timeout_s: float = 5.0
    leader_wait_s: float = 3.0
    stop_timeout_s: float = 5.0
    client_grace_s: float = 10.0
    session_lease_s: float = 10.0

    heartbeat_s: float = 0.15
    election_min_s: float = 0.6
    election_max_s: float = 1.2
    digest_interval_s: float = 1.0
    digest_grace_s: float = 5.0

    command_version_max: int | None = None

    clock_drift_max_ms: int = 1000
    store_dead_after_s: float = 60.0

    agents: Sequence[str] = ()
    agent_lease_s: float = 1.5
    labels: Mapping[str, str] = field(default_factory=dict[str, str])
    capacity: Mapping[str, float] = field(default_factory=dict[str, float])
    drain_timeout_s: float = DRAIN_TIMEOUT_S
    calls_pending_max: int = 1_000_000

    inflight_ops_max: int = 4096
    waiting_ops_max: int = 1_000_000
    log_map_bytes_max: int = 64 * 1024**3
    tune_interpreter: bool = False
    store_cache_bytes_max: int = 128 * 1024**2

    @property
    def listed_peers(self) -> Mapping[str, str]:
        """The peers that are listed explicitly; empty with DNS discovery."""
        return {} if isinstance(self.peers, str) else self.peers

    @property
    def peers_name(self) -> str | None:
        """The "name:port" for DNS discovery, or None if the peers are listed."""
        return self.peers.removeprefix("dns:") if isinstance(self.peers, str) else None

    @property
    def join_addresses(self) -> list[str]:
        """The peer addresses at which this host asks to be added."""
        if isinstance(self.join, bool):
            return []
        text = self.join if isinstance(self.join, str) else ",".join(self.join)
        return list(dict.fromkeys(address.strip() for address in text.split(",")))

    def __post_init__(self) -> None:
        check_labels(self, self.labels)
        for name in ("listen", "advertise", "admin", "peers_name"):
            refuse_credentials(getattr(self, name) or "", name.removesuffix("_name"))
        if (name := self.peers_name) is not None and (
            name == self.peers or not addresses.parse(name)[1]
        ):
            raise ConfigError(
                f'peers must map host ids to addresses, or be "dns:name:port", not {self.peers!r}'
            )
        for host_id, address in (*self.listed_peers.items(), *self.dial.items()):
            check_host_id(host_id)
            if address and not _is_address(address):  # Not shown, because it may be a secret.
                raise ConfigError(
                    f'the value for peer {host_id!r} is not an address: write "host:port", as '
                    '"127.0.0.1:7401" or "[::1]:7401"'
                )
        if not all(map(_can_be_dialled, self.join_addresses)):  # not shown: it may be a secret
            raise ConfigError(
                'join must be True, or the peer addresses of members, such as "a.example:7401"'
            )
        if self.advertise is not None:
            host, _port = addresses.parse(self.advertise)
            if addresses.is_wildcard(host):
                raise ConfigError(
                    f"peers cannot dial advertise={self.advertise!r}, which is a wildcard "
                    "address: use the host name or IP address at which they reach this host"
                )
        for name in (
            "timeout_s",
            "leader_wait_s",
            "session_lease_s",
            "stop_timeout_s",
            "client_grace_s",
            "store_dead_after_s",
            "agent_lease_s",
            "drain_timeout_s",
        ):
            if getattr(self, name) <= 0:
                raise ConfigError(f"{name} must be above 0, not {getattr(self, name)!r}")
        if self.standstill_max_s < 0:
            raise ConfigError(f"standstill_max_s must not be below 0, not {self.standstill_max_s}")
        if self.command_version_max not in (None, *COMMAND_VERSIONS):
            raise ConfigError(
                f"command_version_max = {self.command_version_max} is not a command version of any "
                f"release: use the one that `quorate status` shows, at most {COMMAND_VERSION}"
            )
        if self.session_lease_s < 1:
            raise ConfigError(
                f"session_lease_s = {self.session_lease_s} is shorter than an election may take; "
                "use at least 1"
            )
        if self.agent_lease_s < LEASE_S_MIN:
            raise ConfigError(
                f"agent_lease_s = {self.agent_lease_s} is too short to be renewed in time; use at "
                f"least {LEASE_S_MIN}"
            )
        for name, amount in self.capacity.items():
            if amount < 0:
                raise ConfigError(f"capacity of {name!r} must not be below 0, it is {amount!r}")
        for name in (
            "admin_connections_max",
            "calls_pending_max",
            "founders",
            "store_cache_bytes_max",
        ):
            if getattr(self, name) < 1:
                raise ConfigError(f"{name} must be at least 1, not {getattr(self, name)}")
        if self.secret is not None and self.tls is not None:
            raise ConfigError("give either secret (loopback, development) or tls, not both")
        if self.tls is not None and not self.tls.authority:
            raise ConfigError(
                "tls needs the file name 'authority': the CA certificate that signs the peers"
            )
        if self.admin_tls is not None and self.admin is None:
            raise ConfigError("admin_tls is set, but there is no admin API: set admin too")
        if self.admin_tls is not None and self.admin_tls.authority:
            raise ConfigError(
                "admin_tls takes no authority: clients of the admin API authenticate with a "
                "token, not with a certificate"
            )


def check_labels(settings: Settings, labels: Mapping[str, str]) -> None:
    """Raise `ConfigError` for a label that would publish a host's secret or one of its tokens."""
    texts = (settings.admin_token or "", *settings.admin_tokens.values())
    secrets = (settings.secret or "", *(token for text in texts for token, _ in token_lines(text)))
    public = (*labels, *labels.values())
    if any(
        len(secret) >= TOKEN_CHARS_MIN and secret in text for secret in secrets for text in public
    ):
        raise ConfigError("a label holds this host's secret or a token, and labels are public")


def check_host_id(host_id: str) -> str:
    """Return the ID, or raise `ConfigError` if it is not a valid host ID."""
    if not HOST_ID.match(host_id):
        raise ConfigError(
            f"host id {host_id!r} is not usable: use 1 to 63 of the characters a-z 0-9 . _ -, "
            "starting with a letter or a digit"
        )
    return host_id


def make_settings(values: Mapping[str, Any]) -> Settings:
    """Build `Settings` from plain values. Raises `ConfigError` for unknown keys and wrong types."""
    hints = typing.get_type_hints(Settings)
    known: dict[str, Any] = {}
    for key, value in values.items():
        if key not in hints:
            raise ConfigError(f"settings: unknown setting {key!r}{suggestion(key, hints)}")
        known[key] = _checked(f"settings: {key}", value, hints[key])
        if key not in (*SHARED, "labels"):  # `Host` checks the former, and a label is any text.
            entries = known[key].values() if isinstance(known[key], dict) else [known[key]]
            for text in (one for one in entries if isinstance(one, str)):
                check_placeholder(text, f"settings: {key}")
    return Settings(**known)


def _is_address(value: object) -> bool:
    try:
        addresses.parse(str(value))
    except ConfigError:
        return False
    return not re.search("[@?#]", str(value))


def _can_be_dialled(address: str) -> bool:
    if not _is_address(address):
        return False
    host, port = addresses.parse(address)
    return port != 0 and not addresses.is_wildcard(host)


def suggestion(key: str, known: Iterable[str]) -> str:
    """Return the end of an error message that suggests the closest name or lists all names."""
    names = sorted(known)
    return "; " + did_you_mean(key, names, f"the valid names are {', '.join(names)}")


def _checked(where: str, value: Any, hint: Any) -> Any:
    if typing.get_origin(hint) in (types.UnionType, typing.Union):
        if type(value) in typing.get_args(hint) and type(value) is not TlsFiles:
            return value
        if Sequence[str] in typing.get_args(hint) and isinstance(value, list | tuple):
            return _names(where, value)
        hint = next(option for option in typing.get_args(hint) if option is not type(None))
    if hint is TlsFiles:
        return _tls(where, value)
    if hint == Sequence[str]:
        return _names(where, value)
    if hint == Mapping[str, float]:
        return _amounts(where, value)
    if typing.get_origin(hint) is not None:
        return _strings(where, value)
    if isinstance(value, float) and math.isnan(value):
        raise ConfigError(f"{where} must be {hint.__name__}, not nan")
    if hint is float and isinstance(value, int) and not isinstance(value, bool):
        return float(value)
    if not isinstance(value, hint) or (hint is int and isinstance(value, bool)):
        kind = "a quoted string" if hint is str else hint.__name__
        raise ConfigError(f"{where} must be {kind}, not {_kind(value)}")
    return value


def _strings(where: str, value: Any) -> dict[str, str]:
    if not isinstance(value, Mapping):
        raise ConfigError(f"{where} must map names to quoted strings, not {_kind(value)}")
    pairs = cast(Mapping[Any, Any], value)
    if not all(isinstance(key, str) and isinstance(text, str) for key, text in pairs.items()):
        raise ConfigError(f"{where} must map names to quoted strings")
    return dict(pairs)


def _names(where: str, value: Any) -> tuple[str, ...]:
    if isinstance(value, str) or not isinstance(value, Sequence):
        raise ConfigError(f"{where} must be a list of strings, not {_kind(value)}")
    names = tuple(cast(Sequence[Any], value))
    if not all(isinstance(name, str) for name in names):
        raise ConfigError(f"{where} must be a list of strings only")
    return names


def _amounts(where: str, value: Any) -> dict[str, float]:
    if not isinstance(value, Mapping):
        raise ConfigError(f"{where} must map names to amounts, not {_kind(value)}")
    found: dict[str, float] = {}
    for name, amount in cast(Mapping[Any, Any], value).items():
        if not isinstance(name, str) or not isinstance(amount, int | float) or amount is True:
            raise ConfigError(f"{where} must map names to numbers, not {name!r} to {_kind(amount)}")
        found[name] = float(amount)
    return found


def _tls(where: str, value: Any) -> TlsFiles:
    if isinstance(value, TlsFiles):
        value = dataclasses.asdict(value)
    names = [field.name for field in dataclasses.fields(TlsFiles)]
    if not isinstance(value, Mapping):
        raise ConfigError(f"{where} must have {', '.join(names)}, not {_kind(value)}")
    parts = cast(Mapping[Any, Any], value)
    for key in parts:
        if key not in names:
            raise ConfigError(f"{where}: unknown key {key!r}{suggestion(str(key), names)}")
    files = {name: parts.get(name, "" if name == "authority" else None) for name in names}
    for name, path in files.items():
        if not isinstance(path, str | os.PathLike):
            raise ConfigError(f"{where} needs the file name {name!r}")
        if path or name != "authority":
            files[name] = checked_path(cast(str, path), f"{where}.{name}")
    return TlsFiles(**files)


def _kind(value: object) -> str:
    return f"a value of type {type(value).__name__}"


def load_toml(path: str | Path) -> dict[str, Any]:
    """Read a TOML settings file.

    Args:
        path: The file. It may set `id`, `data` and any field of `Settings`.

    Returns:
        The values by name.

    Raises:
        ConfigError: The file cannot be read, is not valid TOML, or has an unknown key or a
            misplaced secret.
    """
    values, headers = read_toml(path)
    known = {"id", "data", *typing.get_type_hints(Settings)}
    for table in (name for name in headers if isinstance(values.get(name), dict)):
        for key, value in values[table].items():
            is_role = table.startswith("admin_token") and key == "admin" and not _is_address(value)
            is_secret = _is_secret(key, value) and not (table in ADDRESSES and _is_address(value))
            if not is_secret and (key not in known or is_role):
                continue
            advice = (
                f"{path}: {key!r} is below [{table}], which makes it part of that table: move "
                f"{key} above the first table and check its spelling (if it is neither a "
                f"setting nor a secret, write {table} = {{ {key} = ... }})"
            )
            if is_secret or table not in ("labels", "capacity", *ADDRESSES):
                raise ConfigError(advice)
            warnings.warn(advice, stacklevel=2)  # the user chooses the names in these tables
    for key in values:
        if key not in known:
            raise ConfigError(f"{path}: unknown setting {key!r}{suggestion(key, known)}")
    for key in values.keys() & {"id", "data", "listen"}:
        _checked(f"{path}: {key}", values[key], str)
    return values


def _is_secret(key: str, value: object) -> bool:
    """Return whether an entry names a secret, or is a secret setting with a misspelled name."""
    if key.lower().removesuffix("_file") in (*SECRETS, "token", "password"):
        return not isinstance(value, int | float)  # a number is the amount of a resource
    similar = difflib.get_close_matches(key.lower(), SECRETS, cutoff=MISSPELLING_CUTOFF)
    return bool(similar) and isinstance(value, str) and len(value) >= TOKEN_CHARS_MIN


def tls_files_of(settings: Settings) -> tuple[str, str, str] | None:
    """Return the paths of the certificate, its key and the CA, or None without TLS."""
    tls = settings.tls
    return None if tls is None else (str(tls.certificate), str(tls.key), str(tls.authority))
