"""The storm of runs at the size of a test; the host processes import it."""

from quorate.chaos.workloads.runs import StormWorkload


class SmallStorm(StormWorkload):
    jobs = 30
    steps = 5
