"""Code that is shared by the tests of this folder."""

from __future__ import annotations

INSIDE = {
    *("configuration", "driver", "group", "machine", "mesh", "on_forked", "replicated"),
    *("runtime", "dependencies", "stores", "wait_until"),
}
"""Parts of a host that its own layers reach through it."""
