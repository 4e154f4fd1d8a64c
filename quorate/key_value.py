"""A store for py-key-value, and so for FastMCP.

Install the extra `key-value` to use this module. See `docs/guide/fastmcp.md`.
"""

from quorate.hosts.adapters import requires_extra

with requires_extra("quorate.key_value", extra="key-value", packages=("key_value",)):
    from quorate.hosts.adapters.key_value import QuorateStore

__all__ = ["QuorateStore"]
