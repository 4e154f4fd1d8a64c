"""Finds voters that tolerate fewer failures than the cluster's members would allow."""

from quorate.core.raft.members import Configuration
from quorate.hosts.api.health import DetectedProblem
from quorate.hosts.node.membership.voter_records import VoterRecords


def voter_problems(configuration: Configuration, records: VoterRecords) -> list[DetectedProblem]:
    """Return the problem of too few voters, or else that of too many in one zone."""
    learners = [member.id for member in configuration.members if member.role == "learner"]
    count = len(configuration.members) - len(learners)
    if count < records.target <= len(configuration.members):
        what = f"only {count} of its {len(configuration.members)} members can vote"
        remedy = f"Run `quorate member promote` for one of the learners: {', '.join(learners)}."
        return [DetectedProblem("few_voters", [], what, remedy, f"the target is {records.target}")]
    for zone, in_zone in records.voters_by_zone(configuration).most_common(1):
        if count - in_zone <= count // 2:
            what = f"the loss of zone {zone!r} would stop strong writes"
            remedy = "Promote learners in other zones, or replace voters of this zone."
            more = f"it has {in_zone} of {count} voters"
            return [DetectedProblem("voters_in_one_zone", [], what, remedy, more)]
    return []
