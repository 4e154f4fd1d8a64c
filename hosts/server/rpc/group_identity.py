"""Tells a client which group this host belongs to, so that it detects a restore or a wipe."""

from contextlib import suppress

from quorate.core.errors import Unavailable
from quorate.hosts.server.rpc.call import Call


async def identity(call: Call, revision: int) -> tuple[str, int, bool]:
    """Return the group's ID, its first revision, and whether it never reached `revision`.

    The ID is empty while this host has no group. The last field exposes a group that kept its ID
    but lost history, such as one whose folders were all replaced by older copies.
    """
    group, went_back = call.host.runtime.group, False
    if group.machine.revision < revision and group.quorum_reachable:
        with suppress(Unavailable):
            went_back = (await group.read_point("linearizable", call.left_s)).revision < revision
    return call.host.runtime.folder.journal.group, group.machine.first_revision, went_back
