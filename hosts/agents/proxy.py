"""Where programs of the last release import the type of a proxy from."""

from quorate.hosts.agents.messaging.proxy import AgentProxy

__all__ = ["AgentProxy"]
