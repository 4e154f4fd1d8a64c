"""The base class of subjects. A subject is a workload for the simulator, with its checkers."""

from collections.abc import Mapping
from typing import Any

from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.faults import USUAL, possible
lazy from quorate.chaos.patches import Change
lazy from quorate.chaos.virtual.machine import Machine
lazy from quorate.chaos.virtual.nemesis import FaultSpec, Kind, OnDisk
lazy from quorate.chaos.virtual.options import Options
lazy from quorate.chaos.virtual.world import World


class Subject:
    """The clients and checkers of a simulated run. Subclass it and override the hooks you need.

    A subject uses hosts through their public API, as an application does. It may inspect their
    internals to check invariants, but must not change them. `Run` calls all hooks in virtual time.
    Report a violation with `self.world.find(text)`, or return it from `judge`.

    Args:
        world: The simulated machines, network and clock.
        options: The options of the run.

    Example:
        ```python
        import asyncio
        from contextlib import suppress

        import quorate
        from quorate.chaos.virtual.subject import Subject

        class Writes(Subject):
            name = "writes"
            answered, over = 0, False

            def on_process(self, machine):
                machine.spawn(self.write(machine.host))

            async def write(self, host):
                while not self.over:
                    with suppress(quorate.QuorateError):
                        await host.kv.put(host.id, 1, timeout=1)
                        self.answered += 1
                    await asyncio.sleep(0.1)

            def calm(self):
                self.over = True

            def counts(self):
                return {"answered": self.answered}
        ```
    """

    name = ""
    kinds: tuple[str, ...] = tuple(USUAL)
    """The kinds of fault to draw from: those in `faults.py`, `membership.py` and `fault_kinds`."""
    fault_kinds: Mapping[str, Kind] = {}
    """Faults that are specific to this subject, by name."""

    def __init__(self, world: World, options: Options) -> None:
        self.world, self.options = world, options

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        """Expand a seed into the options of a run. By default, it draws faults from `kinds`.

        Args:
            seed: Determines every random choice.
            name: The name under which the subject was chosen, for `Options.subjects`.
            **choices: What is given instead of drawn. It includes `seconds`, and `hosts`, which is
                None if the seed decides.

        Returns:
            The options, which may name further subjects to run beside this one.
        """
        choices.setdefault("kinds", possible(cls.kinds, choices["hosts"] or 3))
        return draw(seed, (name,), **choices)

    @classmethod
    def planned(cls, options: Options) -> list[FaultSpec]:
        """Schedule faults in addition to the drawn ones.

        Args:
            options: The drawn options of the run.

        Returns:
            The extra faults. There are none by default.
        """
        return []

    def settings(self) -> dict[str, Any]:
        """Provide the host settings that this subject needs.

        Returns:
            Keyword arguments for every `Host`.
        """
        return {}

    def changes(self) -> tuple[Change, ...]:
        """Provide patches to apply to the product during the run.

        Use them to lower limits that are not settings, or to observe internals. This hook is called
        after any injected bug has been applied.

        Returns:
            Tuples of a module or class, an attribute name, and the replacement.
        """
        return ()

    def on_process(self, machine: Machine) -> None:
        """Handle the start or restart of a host's process. Start clients with `machine.spawn`.

        Args:
            machine: The machine. Its `host` is still starting.
        """

    def on_killed(self, machine: Machine) -> None:
        """Handle the kill of a process, which also ends its clients.

        Args:
            machine: The machine whose process is about to be killed.
        """

    def on_disk(self, machine: Machine, what: OnDisk) -> None:
        """Handle a change to the disk of a stopped machine.

        Args:
            machine: The machine that owns the disk.
            what: `"wiped"`, `"copied"`, or `"put back"` if an older copy replaced the files.
        """

    def on_new_group(self) -> None:
        """Handle a recovery or restore that replaces the Raft group. All hosts are stopped."""

    def begin(self) -> None:
        """Set up shared state. Called after the first election and before the first fault."""

    def look(self) -> None:
        """Check the invariants that must always hold. Called ten times per virtual second."""

    def calm(self) -> None:
        """Stop starting new calls. Called when the faults have ended."""

    def operating(self) -> str:
        """Report an operator's procedure that must finish before healing starts.

        Returns:
            A description of the procedure, or "" if none is in progress.
        """
        return ""

    def missing(self) -> str:
        """Report whether the cluster has healed. Polled after the faults end.

        The run fails if the subject has not healed within 30 virtual seconds.

        Returns:
            A description of what is still missing from the final state, or "" if nothing is.
        """
        return ""

    def judge(self) -> list[str]:
        """Check the recorded history at the end of the run.

        Returns:
            One message per violation.
        """
        return []

    def doubts(self) -> list[str]:
        """Report why the checkers could not decide. Called if `judge` found no violation.

        Returns:
            One message per reason. If there is any, the run has the verdict `unknown`.
        """
        return []

    def counts(self) -> dict[str, int]:
        """Provide statistics for the report.

        Returns:
            Counts by name. `answered` is the number of completed calls. If it is below five, a run
            without violations has the verdict `unknown`.
        """
        return {}
