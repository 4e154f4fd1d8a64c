"""The simulator's subjects, and the injected bugs that they must detect."""

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.subjects.agents.subject import AgentsSubject
from quorate.chaos.selftest.subjects.attempts.subject import AttemptsSubject
from quorate.chaos.selftest.subjects.coordination.fences import FencesSubject
from quorate.chaos.selftest.subjects.coordination.shards import ShardsSubject
from quorate.chaos.selftest.subjects.coordination.subject import (
    BarriersSubject,
    LimitsSubject,
    SharingSubject,
)
from quorate.chaos.selftest.subjects.disasters.subject import DisastersSubject
from quorate.chaos.selftest.subjects.feature_subjects import (
    JobsSubject,
    MessagesSubject,
    RunsSubject,
    TopicsSubject,
)
from quorate.chaos.selftest.subjects.group.subject import GroupSubject
from quorate.chaos.selftest.subjects.levels.subject import LevelsSubject
from quorate.chaos.selftest.subjects.liveness.subject import LivenessSubject
from quorate.chaos.selftest.subjects.mixed.subject import MixedSubject
from quorate.chaos.selftest.subjects.order.subject import OrderSubject
from quorate.chaos.selftest.subjects.overload.subject import OverloadSubject
from quorate.chaos.selftest.subjects.routine.subject import RoutineSubject
from quorate.chaos.selftest.subjects.stores.partitions import PartitionsSubject
from quorate.chaos.selftest.subjects.stores.subject import StoresSubject
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.workload import subject_for
from quorate.core.errors import UsageError
from quorate.core.system.class_loader import load_class

SUBJECTS: dict[str, type[Subject]] = {
    MixedSubject.name: MixedSubject,
    GroupSubject.name: GroupSubject,
    LimitsSubject.name: LimitsSubject,
    BarriersSubject.name: BarriersSubject,
    SharingSubject.name: SharingSubject,
    FencesSubject.name: FencesSubject,
    ShardsSubject.name: ShardsSubject,
    StoresSubject.name: StoresSubject,
    PartitionsSubject.name: PartitionsSubject,
    LevelsSubject.name: LevelsSubject,
    AgentsSubject.name: AgentsSubject,
    MessagesSubject.name: MessagesSubject,
    RunsSubject.name: RunsSubject,
    TopicsSubject.name: TopicsSubject,
    JobsSubject.name: JobsSubject,
    AttemptsSubject.name: AttemptsSubject,
    DisastersSubject.name: DisastersSubject,
    LivenessSubject.name: LivenessSubject,
    OverloadSubject.name: OverloadSubject,
    RoutineSubject.name: RoutineSubject,
    OrderSubject.name: OrderSubject,
}
"""All subjects, by name."""
MUTANTS = {mutant.name: mutant for mutant in virtual_mutants()}
"""The injected bugs that the subjects must detect, by name."""
WORKLOAD = "workload="
"""Before the name of a workload, this prefix gives the name of the subject that runs it."""


def subject_of(name: str) -> type[Subject]:
    """Return the subject called `name`, or load "module:Class". Raises `UsageError`."""
    if name in SUBJECTS:
        return SUBJECTS[name]
    if name.startswith(WORKLOAD):
        return subject_for(name.removeprefix(WORKLOAD))
    if ":" not in name:
        raise UsageError(
            f"there is no subject {name!r}: choose one of {', '.join(SUBJECTS)}, or name a class "
            "of your own as module:Class"
        )
    return load_class(name, Subject, "quorate.chaos.virtual.subject.Subject")
