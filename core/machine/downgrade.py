"""Converts a command for a group that is still at the previous release's command version.

Callers always build today's form. A host converts it when it encodes a batch, and a client when
it sends the command to a host of the previous release.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


def downgrade(command: Sequence[Any]) -> Sequence[Any]:
    """Return a valid command in the form of `COMMAND_VERSION_MIN`, with a result of equal shape."""
    return command
