"""What the Raft group records about the votes of its members."""

from collections import Counter
from typing import Any, Final

from quorate.consistency.catalog import stored_value
from quorate.core.coordination.kv import KV
from quorate.core.group.command_versions import NAMESPACE
from quorate.core.group.group import Group
from quorate.core.raft.members import Configuration

RULE_KEY: Final = "voters"
HAS_REMOVED_VOTER: Final = "has-removed-voter"
"""Exists once a voter has been removed. Until then, an operator may have chosen any learner."""
LEARNER: Final = "learner/"
"""By host: an operator has added it as a learner."""
VOTED: Final = "voted/"
"""By host: it has left by `leave_on_stop`, and no learner has got its vote."""
ZONE: Final = "zone/"
"""By host: its label `zone`."""
DEFAULT_VOTERS: Final = 3
ZONES_MIN: Final = 3
"""With fewer zones, the loss of one can stop writes however the voters are spread."""


class VoterRecords:
    """Reads the records from this host's copy of the state, and changes them."""

    def __init__(self, group: Group) -> None:
        self._group = group

    def get(self, key: str) -> Any:
        """Return a record about the members, or None."""
        return stored_value(self._group.machine, key)

    async def set(self, key: str, value: object, timeout_s: float) -> None:
        """Store a record that has changed, or delete it for None. Raises `QuorateError`."""
        if self.get(key) != value:
            kv = KV(self._group, NAMESPACE)
            if value is None:
                await kv.delete(key, timeout=timeout_s)
            else:
                await kv.put(key, value, timeout=timeout_s)

    @property
    def rule(self) -> tuple[int, float]:
        """The `count` and `silent_s` of `Members.keep_voters`."""
        count, silent_s, *_ = self.get(RULE_KEY) or (0, 0.0)
        return count, silent_s

    @property
    def target(self) -> int:
        """The number of voters that the cluster aims for."""
        return self.rule[0] or DEFAULT_VOTERS

    def voters_by_zone(self, configuration: Configuration) -> Counter[str]:
        """Count the present and coming voters of each zone. It is empty with too few zones."""
        zones = {member.id: self.get(ZONE + member.id) for member in configuration.members}
        counts = Counter[str](dict.fromkeys(filter(None, zones.values()), 0))
        counts.update(
            zones[member.id]
            for member in configuration.members
            if member.role != "learner" and zones[member.id]
        )
        return counts if len(counts) >= ZONES_MIN else Counter()
