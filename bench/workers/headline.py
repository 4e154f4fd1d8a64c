"""The commands of the `headline` benchmark, which runs every kind of load on the same hosts."""

from quorate.bench.workers.agents import AgentHostCommands
from quorate.bench.workers.stores import StoreCommands
from quorate.bench.workers.topics import TopicCommands


class HeadlineCommands(AgentHostCommands, StoreCommands, TopicCommands):
    """Accepts the loads on keys, stores, agents, topics and queues."""
