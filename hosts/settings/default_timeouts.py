"""The default timeouts of the calls that wait for running work to end."""

from typing import Final

DRAIN_TIMEOUT_S: Final = 30.0
REMOVE_TIMEOUT_S: Final = 2 * DRAIN_TIMEOUT_S
SILENT_S = 30.0
"""How long a voter may be silent before a cluster that keeps its voters replaces it."""
