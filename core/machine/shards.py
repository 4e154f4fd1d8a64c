"""Divides numbered shards among the members of a group. A singleton is a group with one shard.

The members queue in the election `quorate.shards/NAME#`, and shard 7 is `quorate.shards/NAME#7`. So
leases end them, and fences check them, like any other claim. Each claim's value is the count.

Invariant: the oldest members have the larger quotas. A join therefore raises no other member's
quota, and a leave lowers none, so that only the shards that must move do.
"""

from dataclasses import dataclass
from itertools import islice
from typing import Any, Final

from quorate.core.machine.argument_checks import SHARD_SEPARATOR, SHARDS_PREFIX
from quorate.core.machine.lease_attachments import ELECTION, REVOKED, Attachments
from quorate.core.machine.locks import LockTable
from quorate.core.machine.results import LEASE_EXPIRED, Result, failed, is_failed
from quorate.core.machine.store import ELECTIONS, prefix_stop
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

OTHER_COUNT: Final = "other_count"


def members_key(name: str) -> str:
    """Return the election of a group's members, with which those of its shards begin."""
    return f"{SHARDS_PREFIX}{name}{SHARD_SEPARATOR}"


@dataclass(eq=False, repr=False, slots=True)
class ShardTable:
    """The command with which a member joins, takes shards, releases them and leaves."""

    _fx: WriteBatch
    _attachments: Attachments
    _elections: LockTable

    def exchange(self, command: list[Any]) -> Result:
        """Return `[revision, quota, [[shard, token, owner] of each shard that the lease holds]]`.

        The command may be repeated, or arrive late. Shards beyond the quota stay with the member
        until it releases them. `OTHER_COUNT` has `[count, lease, ttl_ms]` of a member in the way.
        """
        _, _, name, count, lease, owner, released, stays = command
        elections, group, value = self._elections, members_key(name), codec.dumps(count)
        if self._attachments.lease(lease) is None:
            return LEASE_EXPIRED
        start = group.encode()
        # Also the shards of a member that is leaving, whose functions may still run.
        for _, line in elections.scan(start, prefix_stop(start), 1):
            if line.holder.value != value:
                other, find = line.holder.lease, self._attachments.lease
                record = find(other) or find(REVOKED + other)  # claims outlast a revocation
                ttl_ms = 0 if record is None else record.ttl_ms
                return failed(OTHER_COUNT, [line.holder.value, other, ttl_ms])
        line = elections.get(group)
        members = [] if line is None else list(line.claimants())
        rank = next((at for at, member in enumerate(members) if member.lease == lease), None)
        if rank is None and stays:
            if is_failed(joined := elections.acquire([0, 0, group, lease, owner, value, True])):
                return joined
            rank = len(members)
        elif rank is not None and not stays:
            elections.release([0, 0, group, lease, members[rank].owner, 0])
            rank = None
        quota = 0 if rank is None else -((rank - count) // max(len(members), rank + 1))

        keys, held = [f"{group}{shard}" for shard in range(count)], list[list[Any]]()
        own, ended = self._attachments.keys(lease, ELECTION, start), {*map(tuple, released)}
        for shard, key in enumerate(keys):
            line = elections.get(key) if key in own else None
            if line is not None and line.holder.lease == lease:
                if (shard, line.token) in ended:
                    elections.release([0, 0, key, lease, line.holder.owner, 0])
                else:
                    held.append([shard, line.token, line.holder.owner])
        if len(held) < quota:
            rows = self._fx.scan(ELECTIONS, start, prefix_stop(start), limit=count + 1)
            taken = {key.decode() for key, _ in rows}
            free = (shard for shard, key in enumerate(keys) if key not in taken)
            for shard in islice(free, quota - len(held)):
                granted = elections.acquire([0, 0, keys[shard], lease, owner, value, False])
                if not is_failed(granted) and granted[1]:
                    held.append([shard, granted[1], owner])
        return [self._fx.revision, quota, held]
