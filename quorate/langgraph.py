"""A checkpointer and a store for LangGraph.

Install the extra `langgraph` to use this module. See `docs/guide/langgraph.md`.
"""

from quorate.hosts.adapters import requires_extra
from quorate.hosts.adapters.versions import check_framework

check_framework("langgraph-checkpoint", "4.4", "4.4")
with requires_extra(
    "quorate.langgraph", extra="langgraph", packages=("langgraph", "langchain_core")
):
    from quorate.hosts.adapters.langgraph.saver import QuorateSaver
    from quorate.hosts.adapters.langgraph.store import QuorateStore

__all__ = ["QuorateSaver", "QuorateStore"]
