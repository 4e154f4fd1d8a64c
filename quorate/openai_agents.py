"""A session for the OpenAI Agents SDK.

Install the extra `openai-agents` to use this module. See `docs/guide/openai-agents.md`.
"""

from quorate.hosts.adapters import requires_extra
from quorate.hosts.adapters.versions import check_framework

check_framework("openai-agents", "0.28", "0.32")
with requires_extra("quorate.openai_agents", extra="openai-agents", packages=("agents",)):
    from quorate.hosts.adapters.openai_agents import QuorateSession

__all__ = ["QuorateSession"]
