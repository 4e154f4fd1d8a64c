"""quorate: a cluster in a Python package.

    import quorate

    async def main():
        async with quorate.Cluster.local(3) as cluster:
            await cluster.hosts["a"].kv.put("colour", "green")
            print(await cluster.hosts["b"].kv.get("colour"))

    quorate.run(main())

Start with one of these:

    Host                  A member of a cluster, inside your process.
    connect               A client of a running cluster.
    Cluster.local         Several hosts in one process, for trials and tests.
    quorate.sync          Hosts and clients for programs without an event loop.

A host or client leads to each feature:

    host.kv               KV: linearizable keys, transactions and watches.
    host.lock(name)       Lock: a distributed lock with a fencing token.
    host.election(name)   Election: one leader among your processes.
    host.store(name)      Store: values and CRDTs, with a consistency level for each call.
    host.queue(name)      Queue: jobs with retries.
    host.topic(name)      Topic: durable publish/subscribe.
    host.agents           Agent: actors with replicated state.
    host.runs             Run: durable workflows, written with `durable` and `step`.

`quorate.ai` has durable chats. Errors derive from `QuorateError`, whose `outcome` says whether an
update happened. Each name has its own help, as in `help(quorate.Lock)`, and `dir(quorate)` lists
them all. The manual begins at `docs/index.md`.

Names are imported on first use, so `import quorate` does not load LMDB or the Raft engine.
"""

from importlib import import_module
from os import environ
from typing import TYPE_CHECKING, Any

from quorate.core.version import VERSION as __version__

if TYPE_CHECKING:
    from quorate import ai as ai
    from quorate import sync as sync
    from quorate.consistency.cache.cache import Cache
    from quorate.consistency.cache.records import ComputationFailed
    from quorate.consistency.events.event import VersionConflict
    from quorate.consistency.events.log import EventLog
    from quorate.consistency.guarantees.levels import Bounded, bounded
    from quorate.consistency.guarantees.session import Session
    from quorate.consistency.store.conflicts import ConflictEntry
    from quorate.consistency.store.merge_functions import semantic_merge
    from quorate.consistency.store.receipts import Entry, StoreReceipt, Version
    from quorate.consistency.store.store import Store
    from quorate.core.calls.pagination import Page, Pages
    from quorate.core.calls.retry import Retry
    from quorate.core.coordination.barriers import Barrier
    from quorate.core.coordination.elections import Election, Leader, Leadership
    from quorate.core.coordination.guards.breaker import Breaker
    from quorate.core.coordination.guards.limit import Budget, Limit
    from quorate.core.coordination.holders import Holder
    from quorate.core.coordination.id_sequences import Numbers
    from quorate.core.coordination.kv import KV, Deleted, Receipt, Record, TxnResult
    from quorate.core.coordination.leases import Lease
    from quorate.core.coordination.locks import Lock
    from quorate.core.coordination.mirror import Followed
    from quorate.core.coordination.name_registry import Name, Registry
    from quorate.core.coordination.txn import (
        Else,
        If,
        Then,
        count,
        created,
        delete,
        exists,
        finish_job,
        get,
        get_prefix,
        put,
        revision,
        value,
        version,
    )
    from quorate.core.errors import (
        AgentError,
        AgentLost,
        AgentNotFound,
        BreakerOpen,
        Cancelled,
        CircularAsk,
        ClusterAtCapacity,
        Compacted,
        CompareFailed,
        ConfigError,
        CorruptStorage,
        Fenced,
        Forbidden,
        ForgedToken,
        Held,
        InvariantBroken,
        JobFailed,
        JobLost,
        LeaseExpired,
        LimitExceeded,
        LockLost,
        MailboxFull,
        MembershipRefused,
        Moved,
        NameTaken,
        NoLeader,
        NoQuorum,
        NotCommitted,
        NotFound,
        NotLeader,
        OutcomeUnknown,
        Overloaded,
        OwnerDead,
        Partitioned,
        QuorateError,
        Refused,
        RemovedFromCluster,
        RunStarted,
        SessionExpired,
        SessionLost,
        Siblings,
        StaleReplica,
        StartFailed,
        StepsChanged,
        StillHeld,
        Stopped,
        StorageFailed,
        StorageFull,
        Timeout,
        TooManyCrashes,
        TooManySiblings,
        Unavailable,
        UnknownClass,
        Unreadable,
        UsageError,
        WrongDataFolder,
        WrongType,
    )
    from quorate.core.group.watch import Event, Watch
    from quorate.core.telemetry.tracing import carry, correlation_id, trace_headers, traced
    from quorate.hosts.agents.directory.directory import Location
    from quorate.hosts.agents.model.blocking import blocking
    from quorate.hosts.agents.model.durable import TakenBack, durable, request_id
    from quorate.hosts.agents.model.former_names import former_names
    from quorate.hosts.agents.model.hooks import options, shared
    from quorate.hosts.agents.model.method_latency import Goal, within
    from quorate.hosts.agents.model.topic_messages import Message, on
    from quorate.hosts.api.agent import Agent
    from quorate.hosts.api.client import Client
    from quorate.hosts.api.health import Health, Problem
    from quorate.hosts.api.pool import Pool
    from quorate.hosts.api.supervisor import Child, Supervisor
    from quorate.hosts.client.client import connect
    from quorate.hosts.node.backup.info import BackupInfo, Recovery
    from quorate.hosts.node.backup.recover import recover
    from quorate.hosts.node.backup.restore import restore
    from quorate.hosts.node.host import Host, host_of
    from quorate.hosts.node.run_main import run
    from quorate.hosts.queues.handler_runner import Stage
    from quorate.hosts.queues.job import Job
    from quorate.hosts.queues.queue import Queue
    from quorate.hosts.runs.run import Run
    from quorate.hosts.runs.runs import Runs
    from quorate.hosts.runs.schedules import Schedule
    from quorate.hosts.runs.step_progress import save_progress, saved_progress
    from quorate.hosts.runs.steps import continue_as_new, emit, patched, receive, sleep, step
    from quorate.hosts.runs.watch import Progress
    from quorate.hosts.settings.config import Settings, TlsFiles
    from quorate.hosts.settings.keywords import HostSettings
    from quorate.hosts.testing.cluster import Cluster
    from quorate.hosts.topics.dead_letters import FailedMessage
    from quorate.hosts.topics.topic import Topic, TopicWatch

_HOMES = {
    "quorate.consistency.events.event": ("VersionConflict",),
    "quorate.consistency.events.log": ("EventLog",),
    "quorate.consistency.cache.cache": ("Cache",),
    "quorate.consistency.cache.records": ("ComputationFailed",),
    "quorate.consistency.store.conflicts": ("ConflictEntry",),
    "quorate.consistency.guarantees.levels": ("Bounded", "bounded"),
    "quorate.consistency.store.merge_functions": ("semantic_merge",),
    "quorate.consistency.store.receipts": ("Entry", "StoreReceipt", "Version"),
    "quorate.consistency.guarantees.session": ("Session",),
    "quorate.consistency.store.store": ("Store",),
    "quorate.core.errors": (
        "CompareFailed",
        "JobFailed",
        "JobLost",
        "AgentError",
        "AgentLost",
        "AgentNotFound",
        "BreakerOpen",
        "Cancelled",
        "CircularAsk",
        "ClusterAtCapacity",
        "Compacted",
        "ConfigError",
        "CorruptStorage",
        "Fenced",
        "Forbidden",
        "ForgedToken",
        "Held",
        "InvariantBroken",
        "LeaseExpired",
        "LimitExceeded",
        "LockLost",
        "MailboxFull",
        "MembershipRefused",
        "Moved",
        "NameTaken",
        "NoLeader",
        "NoQuorum",
        "NotCommitted",
        "NotFound",
        "NotLeader",
        "OutcomeUnknown",
        "Overloaded",
        "OwnerDead",
        "Partitioned",
        "QuorateError",
        "Refused",
        "RemovedFromCluster",
        "RunStarted",
        "SessionExpired",
        "SessionLost",
        "Siblings",
        "StaleReplica",
        "StartFailed",
        "StepsChanged",
        "StillHeld",
        "Stopped",
        "StorageFailed",
        "StorageFull",
        "Timeout",
        "TooManyCrashes",
        "TooManySiblings",
        "Unavailable",
        "UnknownClass",
        "Unreadable",
        "UsageError",
        "WrongDataFolder",
        "WrongType",
    ),
    "quorate.core.coordination.elections": ("Election", "Leader", "Leadership"),
    "quorate.core.coordination.guards.breaker": ("Breaker",),
    "quorate.core.coordination.guards.limit": ("Budget", "Limit"),
    "quorate.core.coordination.barriers": ("Barrier",),
    "quorate.core.coordination.holders": ("Holder",),
    "quorate.core.coordination.id_sequences": ("Numbers",),
    "quorate.core.coordination.kv": ("KV", "Deleted", "Receipt", "Record", "TxnResult"),
    "quorate.core.coordination.leases": ("Lease",),
    "quorate.core.coordination.locks": ("Lock",),
    "quorate.core.coordination.name_registry": ("Name", "Registry"),
    "quorate.core.coordination.txn": (
        "Else",
        "If",
        "Then",
        "count",
        "created",
        "delete",
        "exists",
        "finish_job",
        "get",
        "get_prefix",
        "put",
        "revision",
        "value",
        "version",
    ),
    "quorate.core.group.watch": ("Event", "Watch"),
    "quorate.core.calls.pagination": ("Page", "Pages"),
    "quorate.core.calls.retry": ("Retry",),
    "quorate.core.telemetry.tracing": ("carry", "correlation_id", "trace_headers", "traced"),
    "quorate.hosts.agents.model.method_latency": ("Goal", "within"),
    "quorate.hosts.api.agent": ("Agent",),
    "quorate.hosts.agents.directory.directory": ("Location",),
    "quorate.hosts.agents.model.durable": ("TakenBack", "durable", "request_id"),
    "quorate.hosts.agents.model.hooks": ("options", "shared"),
    "quorate.hosts.agents.model.former_names": ("former_names",),
    "quorate.hosts.agents.model.topic_messages": ("Message", "on"),
    "quorate.hosts.topics.dead_letters": ("FailedMessage",),
    "quorate.hosts.topics.topic": ("Topic", "TopicWatch"),
    "quorate.hosts.runs.run": ("Run",),
    "quorate.hosts.runs.watch": ("Progress",),
    "quorate.hosts.runs.schedules": ("Schedule",),
    "quorate.hosts.queues.queue": ("Queue",),
    "quorate.hosts.queues.job": ("Job",),
    "quorate.hosts.queues.handler_runner": ("Stage",),
    "quorate.hosts.api.pool": ("Pool",),
    "quorate.hosts.api.supervisor": ("Child", "Supervisor"),
    "quorate.core.coordination.mirror": ("Followed",),
    "quorate.hosts.settings.keywords": ("HostSettings",),
    "quorate.hosts.runs.runs": ("Runs",),
    "quorate.hosts.runs.step_progress": ("save_progress", "saved_progress"),
    "quorate.hosts.runs.steps": (
        *("continue_as_new", "emit", "patched"),
        *("receive", "sleep", "step"),
    ),
    "quorate.hosts.agents.model.blocking": ("blocking",),
    "quorate.hosts.node.backup.info": ("BackupInfo", "Recovery"),
    "quorate.hosts.node.backup.recover": ("recover",),
    "quorate.hosts.node.backup.restore": ("restore",),
    "quorate.hosts.client.client": ("connect",),
    "quorate.hosts.api.client": ("Client",),
    "quorate.hosts.testing.cluster": ("Cluster",),
    "quorate.hosts.settings.config": ("Settings", "TlsFiles"),
    "quorate.hosts.api.health": ("Health", "Problem"),
    "quorate.hosts.node.host": ("Host", "host_of"),
    "quorate.hosts.node.run_main": ("run",),
}
_HOME_OF = {name: home for home, names in _HOMES.items() for name in names}

__all__ = [
    "KV",
    "Agent",
    "AgentError",
    "AgentLost",
    "AgentNotFound",
    "BackupInfo",
    "Barrier",
    "Bounded",
    "Breaker",
    "BreakerOpen",
    "Budget",
    "Cache",
    "Cancelled",
    "Child",
    "CircularAsk",
    "Client",
    "Cluster",
    "ClusterAtCapacity",
    "Compacted",
    "CompareFailed",
    "ComputationFailed",
    "ConfigError",
    "ConflictEntry",
    "CorruptStorage",
    "Deleted",
    "Election",
    "Else",
    "Entry",
    "Event",
    "EventLog",
    "FailedMessage",
    "Fenced",
    "Followed",
    "Forbidden",
    "ForgedToken",
    "Goal",
    "Health",
    "Held",
    "Holder",
    "Host",
    "HostSettings",
    "If",
    "InvariantBroken",
    "Job",
    "JobFailed",
    "JobLost",
    "Leader",
    "Leadership",
    "Lease",
    "LeaseExpired",
    "Limit",
    "LimitExceeded",
    "Location",
    "Lock",
    "LockLost",
    "MailboxFull",
    "MembershipRefused",
    "Message",
    "Moved",
    "Name",
    "NameTaken",
    "NoLeader",
    "NoQuorum",
    "NotCommitted",
    "NotFound",
    "NotLeader",
    "Numbers",
    "OutcomeUnknown",
    "Overloaded",
    "OwnerDead",
    "Page",
    "Pages",
    "Partitioned",
    "Pool",
    "Problem",
    "Progress",
    "Queue",
    "QuorateError",
    "Receipt",
    "Record",
    "Recovery",
    "Refused",
    "Registry",
    "RemovedFromCluster",
    "Retry",
    "Run",
    "RunStarted",
    "Runs",
    "Schedule",
    "Session",
    "SessionExpired",
    "SessionLost",
    "Settings",
    "Siblings",
    "Stage",
    "StaleReplica",
    "StartFailed",
    "StepsChanged",
    "StillHeld",
    "Stopped",
    "StorageFailed",
    "StorageFull",
    "Store",
    "StoreReceipt",
    "Supervisor",
    "TakenBack",
    "Then",
    "Timeout",
    "TlsFiles",
    "TooManyCrashes",
    "TooManySiblings",
    "Topic",
    "TopicWatch",
    "TxnResult",
    "Unavailable",
    "UnknownClass",
    "Unreadable",
    "UsageError",
    "Version",
    "VersionConflict",
    "Watch",
    "WrongDataFolder",
    "WrongType",
    "__version__",
    "blocking",
    "bounded",
    "carry",
    "connect",
    "continue_as_new",
    "correlation_id",
    "count",
    "created",
    "delete",
    "durable",
    "emit",
    "exists",
    "finish_job",
    "former_names",
    "get",
    "get_prefix",
    "host_of",
    "on",
    "options",
    "patched",
    "put",
    "receive",
    "recover",
    "request_id",
    "restore",
    "revision",
    "run",
    "save_progress",
    "saved_progress",
    "semantic_merge",
    "shared",
    "sleep",
    "step",
    "trace_headers",
    "traced",
    "value",
    "version",
    "within",
]


if not TYPE_CHECKING:  # a type checker would accept every name, also a misspelt one

    def __getattr__(name: str) -> Any:
        if name in ("ai", "sync"):  # submodules, which are not in __all__
            return import_module(f"quorate.{name}")
        home = _HOME_OF.get(name)
        if home is None:
            raise AttributeError(f"module 'quorate' has no attribute {name!r}")
        found = getattr(import_module(home), name)
        globals()[name] = found
        return found


def __dir__() -> list[str]:
    from quorate.core.calls.public_api import is_called_by

    # help() would import every name, and print its documentation after the overview.
    return [] if is_called_by("pydoc") else __all__


# Here, and not in a startup hook, which `python -I` would skip on its way to the real cluster.
if "QUORATE_EXPERIMENT" in environ:
    import_module("quorate.chaos.experiment.attach").attach()
