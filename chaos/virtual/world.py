"""The state of a simulation: machines, network, transcript and findings.

The seed determines everything that happens. In every run, an uncaught exception or a host that
stops without cause counts as a finding (an invariant violation).
"""

import logging
import random
import re
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import Any

from quorate.chaos.patches import changed
from quorate.chaos.virtual.links import EntryPoint
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.network import LinkProfile, MeshNetwork
from quorate.chaos.virtual.time import EventQueue
from quorate.chaos.virtual.transcript import Transcript
from quorate.core.errors import StorageFull
from quorate.hosts.runs import step_runner
from quorate.hosts.user_code import failures
from quorate.hosts.user_code.event_loop_affinity import warn_once

HOST_IDS = "abcdefg"
FOLDERS_IN_TRACEBACK = re.compile(r'(?<=File ")[^"\n]*[/\\]')


class World:
    """A simulation with `hosts` machines, none of which is started yet.

    Pass `queue` to share time with another world. `settings` are passed to every host.
    """

    machine_class: type[Machine] = Machine

    def __init__(
        self,
        seed: object,
        hosts: int = 3,
        *,
        queue: EventQueue | None = None,
        weather: LinkProfile | None = None,
        drift: float = 0.0,
        skew_s: float = 0.0,
        echo: Callable[[str], object] | None = None,
        **settings: Any,
    ) -> None:
        self.seed = seed
        self.queue = queue or EventQueue()
        self.transcript = Transcript(lambda: self.queue.now, echo)
        self.findings: list[str] = []
        self.warnings: list[str] = []
        """What the hosts have logged as warnings or errors."""
        self.coverage: Counter[str] = Counter()
        self.network = MeshNetwork(
            self.queue,
            random.Random(f"network {seed}"),
            self.transcript,
            weather=weather or LinkProfile(),
            on_malformed=lambda source, target, text: self.find(
                f"{target} cannot read what {source} sent: {text}"
            ),
        )
        self.entry_point = EntryPoint(self.network)
        ids = HOST_IDS[:hosts]
        peers = {host_id: f"{host_id}:1" for host_id in ids}
        how: dict[str, Any] = {"drift": drift, "skew_s": skew_s, "peers": peers, **settings}
        self.machines = {host_id: self.add_machine(host_id, **how) for host_id in ids}

    def add_machine(self, host_id: str, **how: Any) -> Machine:
        """Create a stopped machine."""
        return self.machine_class(
            host_id,
            queue=self.queue,
            entry_point=self.entry_point,
            seed=self.seed,
            notification=self,
            **how,
        )

    # --- time -------------------------------------------------------------------------------------

    @property
    def now(self) -> float:
        return self.queue.now

    def go(self, seconds: float) -> None:
        """Advance time by `seconds`, or until the first finding."""
        self.queue.run_until(self.queue.now + seconds, lambda: bool(self.findings))

    def go_until(self, holds: Callable[[], bool], bound_s: float) -> bool:
        """Advance time until `holds()`. Return False after `bound_s` or a finding."""
        end = self.queue.now + bound_s
        while not holds():
            if self.queue.now >= end or self.findings:
                return False
            self.go(min(0.05, end - self.queue.now))
        return True

    def end(self) -> None:
        """End all processes immediately."""
        for machine in self.machines.values():
            machine.bury()

    # --- queries ----------------------------------------------------------------------------------

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.running]

    def serving(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.serves]

    def leader(self) -> Machine | None:
        """Return the machine that considers itself leader in the highest term, if any."""
        leaders = [machine for machine in self.serving() if machine.live_host.runtime.group.leads]
        return max(leaders, key=lambda machine: machine.live_host.runtime.group.term, default=None)

    # --- findings ---------------------------------------------------------------------------------

    def find(self, text: str) -> None:
        """Report an invariant violation. The first finding ends the run."""
        self.transcript.note("FOUND:", text)
        self.findings.append(text)

    def reached(self, situation: str) -> None:
        """Count a rare situation (see coverage.py)."""
        self.coverage[situation] += 1

    def on_error(self, host_id: str, text: str) -> None:
        self.find(f"{host_id}: {text}")

    def on_stopped(self, machine: Machine, error: Exception) -> None:
        """Record that a host stopped itself. This is a finding unless its disk is failing or
        full.
        """
        self.transcript.note(machine.id, "stops itself:", type(error).__name__, error)
        disk = machine.disk.model
        if not disk.failing and not (disk.full and isinstance(error, StorageFull)):
            self.find(f"{machine.id} stopped itself: {type(error).__name__}: {error}")

    @contextmanager
    def isolated(self) -> Generator[None]:
        """Redirect the hosts' log messages to the transcript, and hide where the code is installed.

        Errors carry their tracebacks, and the size of a message affects its delay. With full paths,
        a seed would run differently in each checkout.
        """
        trace_of = failures.trace_of

        def without_folders(error: BaseException) -> str:
            return FOLDERS_IN_TRACEBACK.sub("", trace_of(error))

        log = logging.getLogger("quorate")
        handler = _Written(self)
        before = log.propagate, log.level, log.handlers[:]
        log.propagate, log.handlers = False, [handler]
        log.setLevel(logging.WARNING)
        warn_once.cache_clear()  # a transcript must not depend on earlier runs in this process
        try:
            with changed([(user, "trace_of", without_folders) for user in (failures, step_runner)]):
                yield
        finally:
            log.propagate, log.handlers = before[0], before[2]
            log.setLevel(before[1])


class _Written(logging.Handler):
    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        self._world.transcript.note("log:", record.getMessage())
        self._world.warnings.append(record.getMessage())
        if record.name == "quorate.usage":  # it concerns the application, and not the faults
            logging.getLogger().handle(record)
