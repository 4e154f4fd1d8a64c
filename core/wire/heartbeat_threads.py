"""Distinguishes a heartbeat thread's connection from its host's.

A heartbeat thread reports that a host with a stalled event loop is alive
(`hosts/node/stalls/heartbeat_thread.py`). It authenticates with the host's ID on its own
connections, which replace no others. The handshake's `about[KEY]` says which of the two is
connecting. The first release would mistake the thread for its host, so it gets no such connections.
"""

from typing import Final

from quorate.core.wire.peer_metadata import PeerMetadata

KEY: Final = "deputy"
KNOWS: Final = 1
"""The value of `KEY` for a host that accepts connections from heartbeat threads."""
IS_ONE: Final = 2


LISTENS: Final[PeerMetadata] = {KEY: KNOWS}


def is_heartbeat_thread(about: PeerMetadata) -> bool:
    return about.get(KEY) == IS_ONE
