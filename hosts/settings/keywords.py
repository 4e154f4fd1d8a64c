"""Keyword types for editors and type checkers, which cannot derive them from a dataclass.

The dataclasses have the meanings and defaults. `tests/hosts/node/host/test_coexistence.py` checks
that both agree.
"""

from collections.abc import Mapping, Sequence
from typing import TypedDict

from quorate.consistency.cache.options import Level
from quorate.hosts.settings.config import TlsFiles


class HostSettings(TypedDict, total=False):
    """The keyword arguments of `Host`, for type checkers. `Settings` documents each one."""

    cluster: str
    listen: str
    advertise: str | None
    peers: Mapping[str, str] | str
    founders: int
    join: bool | str | Sequence[str]
    leave_on_stop: bool
    found: bool
    restored: bool
    dial: Mapping[str, str]
    secret: str | None
    tls: TlsFiles | Mapping[str, str] | None
    admin: str | None
    admin_token: str | None
    admin_tokens: Mapping[str, str]
    admin_token_files: Mapping[str, str]
    admin_tls: TlsFiles | Mapping[str, str] | None
    admin_tls_proxy: bool
    admin_connections_max: int
    audit_data_writes: bool
    standstill_max_s: float
    timeout_s: float
    leader_wait_s: float
    stop_timeout_s: float
    client_grace_s: float
    session_lease_s: float
    heartbeat_s: float
    election_min_s: float
    election_max_s: float
    digest_interval_s: float
    digest_grace_s: float
    command_version_max: int | None
    clock_drift_max_ms: int
    store_dead_after_s: float
    agents: Sequence[str]
    agent_lease_s: float
    labels: Mapping[str, str]
    capacity: Mapping[str, float]
    drain_timeout_s: float
    calls_pending_max: int
    inflight_ops_max: int
    waiting_ops_max: int
    log_map_bytes_max: int
    tune_interpreter: bool
    store_cache_bytes_max: int


class CacheKeywords(TypedDict, total=False):
    """The keyword arguments of `Host.cache`. `CacheOptions` documents each one."""

    ttl: float
    stale: float
    error_ttl: float
    ttl_s: float
    jitter_ratio: float
    stale_s: float
    error_ttl_s: float
    entries_max: int
    bytes_max: int
    value_bytes_max: int
    level: Level
    lease_s: float
    sweep_grace_s: float
