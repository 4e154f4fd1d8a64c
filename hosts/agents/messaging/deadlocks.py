"""Detects cycles of agents that wait for each other, and breaks each cycle by failing one ask.

An agent whose turn waits for replies while asks wait in its mailbox may be part of a cycle. It
sends a probe to the agents that it waits for, which pass the probe on to those that they wait for,
across hosts. Each agent passes a probe on once, so its cost is bounded by the number of waits. A
probe that returns to its origin has found a deadlock. Among the cycle's asks that wait in
mailboxes, the one whose sender has the greatest name fails. The probe of the agent that holds this
ask detects that. If one of the asks calls a shared method, it starts instead, and none fails.

This is edge chasing after Chandy, Misra and Haas, "Distributed Deadlock Detection", 1983 (AND
model). A cycle persists until it is broken, so the result of a probe is never stale.

Callers that wait in the mailboxes tend to form the same cycle again. An agent that was in a cycle
is therefore probed within milliseconds for a while, instead of a few times a second.

    PROBE message: {"type": "agents.probe", "at": agent to check, "host": origin host,
        "agent": origin agent, "id": its number there, "path": [agent, ..., waiter for `at`],
        "askers": [the greatest name so far whose ask waits in a mailbox]}

Hosts of 0.5.0 require the list around the name in `askers`.
"""

from collections import deque
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.calls.retry import backoff_s
from quorate.core.errors import CircularAsk
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.activation.turn_runner import overtake

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.message import Message
    from quorate.hosts.agents.model.turn import Turn

TYPE: Final = "agents.probe"
CIRCLES_KEPT: Final = 10
SUSPECT_S: Final = 0.1
"""A turn is probed once it has waited this long while asks are queued behind it."""
AGAIN_S: Final = 0.5
ALERT_S: Final = 5.0
"""How long an agent is probed quickly after it was in a circle."""
ALERT_CHECK_S: Final = 0.005
KEPT_S: Final = 5.0
"""How long a probe is remembered. By default no ask waits longer for its reply."""
PATH_NAMES_MAX: Final = 96
"""A longer path keeps only its first and last names."""
NO_ASKER: Final = "\U0010ffff"
"""Sorts after every agent name, so that no ask is chosen to fail."""


class _TurnProbes(NamedTuple):
    """The probes of one turn of an agent here, since the last circle was broken."""

    first: int
    probes: int
    at: float
    """When the last one was sent."""
    turn: Turn


class DeadlockDetector:
    """The deadlock detector of one host. `check` is called a few times a second."""

    def __init__(self, context: AgentContext, parts: AgentParts) -> None:
        self._host_id = context.host_id
        self._send_to = context.send
        self._now = context.group.clock.monotonic
        self._directory = parts.directory
        self._live = parts.activations.live
        self._running = parts.activations.running
        self._scheduler = context.group.scheduler
        self._alert: dict[str, float] = {}
        """Agent here -> until when it is probed quickly."""
        self._is_checking = False
        self._number = 0
        self._probed: dict[str, _TurnProbes] = {}
        """Agent here -> its last probe."""
        self._passed: dict[tuple[str, int, str, str], float] = {}
        """(host, number, agent that began it, agent here that passed it on) -> when."""
        self._arriving: deque[dict[str, Any]] = deque()
        self._wall = context.group.clock.wall
        self.found = 0
        self.last: deque[tuple[float, str, str]] = deque(maxlen=CIRCLES_KEPT)
        """(Unix time, agent, the cycle)"""

    def check(self, now: float) -> None:
        """Send a probe for each waiting turn that has asks from other agents queued behind it."""
        for activation in list(self._running):
            turn = activation.turn
            if turn is None or not turn.waits_for or not activation.queue:
                continue
            before = self._probed.get(activation.name)
            if now - turn.started_at < SUSPECT_S or (before and now - before.at < AGAIN_S):
                continue
            if any(map(_waits, activation.queue)):
                self._begin(activation, turn, now)
        self._probed = {n: one for n, one in self._probed.items() if now - one.at < KEPT_S}
        self._passed = {key: at for key, at in self._passed.items() if now - at < KEPT_S}

    def _be_alert(self, names: Iterable[str]) -> None:
        until = self._now() + ALERT_S
        self._alert.update((name, until) for name in names if name in self._live)
        if not self._is_checking:
            self._is_checking = True
            self._scheduler.call_later(ALERT_CHECK_S, self._check_alert)

    def _check_alert(self) -> None:
        """Probe each waiting turn at once, and then with backoff."""
        now = self._now()
        for name, until in list(self._alert.items()):
            activation = self._live.get(name)
            if activation is None or now >= until:
                del self._alert[name]
                continue
            turn = activation.turn
            before = self._probed.get(name)
            if turn is None or not turn.waits_for:
                continue
            if before is not None and before.turn is turn:
                wait_s = backoff_s(before.probes, ALERT_CHECK_S, AGAIN_S)
                if now - before.at < wait_s:
                    continue
            if any(map(_waits, activation.queue)):
                self._begin(activation, turn, now)
        self._is_checking = False
        if self._alert:
            self._be_alert(())

    def _begin(self, activation: Activation, turn: Turn, now: float) -> None:
        self._number += 1
        before = self._probed.get(activation.name)
        if before is None or before.turn is not turn:
            before = _TurnProbes(self._number, 0, now, turn)
        self._probed[activation.name] = before._replace(probes=before.probes + 1, at=now)
        probe: dict[str, Any] = {
            "type": TYPE,
            "host": self._host_id,
            "agent": activation.name,
            "id": self._number,
            "path": [activation.name],
            "askers": [""],
        }
        self._spread((turn,), probe)
        self._follow()

    def _spread(self, turns: Iterable[Turn], probe: dict[str, Any]) -> None:
        """Send the probe to every agent that these turns wait for."""
        for target in {target: None for turn in turns for target in turn.waits_for}:
            to_there = {**probe, "at": target}
            if target in self._live:
                self._arriving.append(to_there)
                continue
            record = self._directory.lookup(target)
            if record is not None and record.host and record.host != self._host_id:
                self._send_to(record.host, to_there, Lane.CALLS)

    def _follow(self) -> None:
        while self._arriving:
            self._arrive(self._arriving.popleft())

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a probe from another host. Raises `ProtocolError` if it is malformed."""
        match message:
            case {
                "at": str(),
                "host": str(),
                "agent": str(),
                "id": int(),
                "path": [*path],
                "askers": [*askers],
            } if (
                askers
                and 0 < len(path) <= PATH_NAMES_MAX
                and all(isinstance(name, str) for name in path + askers)
            ):
                self._arriving.append(message)
                self._follow()
            case _:
                raise ProtocolError(f"host {peer!r} sent a malformed probe")

    def _arrive(self, probe: dict[str, Any]) -> None:
        """Handle a probe at an agent that the last agent on its path waits for."""
        at = probe["at"]
        path = probe["path"]
        activation = self._live.get(at)
        if activation is None:
            return
        turns, queued = _working_for(activation, path[-1])
        askers = probe["askers"]
        is_shared = bool(queued) and all(map(activation.may_overtake, queued))
        if queued:
            name = NO_ASKER if is_shared else path[-1]
            askers = [max(*askers, name)]
        if at == path[0]:
            probe = {**probe, "askers": askers, "path": [*path, at]}
            self._be_alert(path)
            if is_shared or (queued and askers[0] == path[-1]):
                self._break(activation, probe)
            return
        key = (probe["host"], probe["id"], probe["agent"], at)
        if key in self._passed or not turns:
            return
        self._passed[key] = self._now()
        if len(path) >= PATH_NAMES_MAX - 1:
            path = [path[0], *path[2:]]
        self._spread(turns, {**probe, "path": [*path, at], "askers": askers})

    def _break(self, activation: Activation, probe: dict[str, Any]) -> None:
        """Start or fail the chosen ask, after a probe returned from that ask's sender."""
        begun = self._probed.get(activation.name)
        path = probe["path"]
        if (
            begun is None
            or probe["host"] != self._host_id
            or not begun.first <= probe["id"] <= self._number
            or begun.turn is not activation.turn
            or not begun.turn.waits_for
        ):
            return
        del self._probed[activation.name]  # probes still in flight saw this same cycle
        for message in list(activation.queue):
            if not _waits(message) or message.chain[-1] != path[-2]:
                continue
            if activation.may_overtake(message):
                overtake(activation, message)
            else:
                self.found += 1
                self.last.append((self._wall(), activation.name, " > ".join(path)))
                activation.mailbox.remove(message)
                message.fail(
                    CircularAsk(
                        f"agent {activation.name!r} cannot answer {message.method!r}: these "
                        f"agents wait for each other: {' > '.join(path)}; use a @shared method or "
                        "a tell to avoid the deadlock"
                    )
                )

    def statistics(self) -> dict[str, object]:
        return {"circles_broken_total": self.found}


def _waits(message: Message) -> bool:
    """Whether an agent's turn waits for this message to be handled."""
    return message.kind == "ask" and bool(message.chain) and not message.ended


def _working_for(activation: Activation, asker: str) -> tuple[list[Turn], list[Message]]:
    """Return the turns that `asker` waits for, and its asks that are still queued."""
    turns = [turn for turn in activation.shared_turns if turn.message.chain[-1:] == (asker,)]
    turn = activation.turn
    queued = [one for one in activation.queue if _waits(one) and one.chain[-1] == asker]
    if turn is not None and (queued or turn.message.chain[-1:] == (asker,)):
        turns.append(turn)
    return turns, queued
