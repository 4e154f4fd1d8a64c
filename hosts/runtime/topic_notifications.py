"""Connects topics to the host's leases, queues, stores and partition events."""

from __future__ import annotations

from quorate.hosts.partition.view import PartitionEvent
from quorate.hosts.runtime.runtime import Runtime


def connect_topics(runtime: Runtime) -> None:
    """Install the callbacks. Call this before the runtime starts."""
    topics = runtime.topics

    def on_partition(event: PartitionEvent) -> None:
        payload = {"host": runtime.host_id, "peers": list(event.peers), "state": event.status.state}
        topics.emit("partition.healed" if event.kind == "healed" else "partition.began", payload)

    topics.session = runtime.leases.session
    topics.publisher.cluster = lambda: runtime.folder.journal.group
    topics.events.unreachable = lambda: runtime.partition.status().unreachable
    runtime.queues.workers.on_drain = topics.stop_taking
    runtime.stores.when_opened.append(topics.early.on_stores_opened)
    runtime.partition.listeners.append(on_partition)
