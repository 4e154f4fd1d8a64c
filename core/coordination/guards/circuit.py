"""One process's side of a circuit breaker: it admits calls and reports their outcomes.

A call reads the local copy of the rows, and waits for a write only to become the probe. The row
`state` is `[consecutive failures, last reason, is open]`. The row `rest` exists while no probe is
allowed. The caller that starts the next rest period is the probe, so a probe that dies blocks
nothing. While the group is unavailable, a process uses its own observations.
"""

import asyncio
import math
from contextlib import suppress
from typing import Final, Literal, NamedTuple

from quorate.core.coordination.guard_and_barrier_rows import AGAIN_S, BREAKERS, Row, Rows, may_pass
from quorate.core.coordination.guards.guard_state import GuardState, Options
from quorate.core.errors import BreakerOpen, LeaseExpired, QuorateError, Unavailable
from quorate.core.group.transport import GroupTransport

STATE: Final = "state"
REST: Final = "rest"
USUAL: Final[Options] = {"failures": 5, "rest": 30.0}
CHECK_S: Final = 0.25
"""How long a client waits for its host's copy of the rows."""
PROBE_WAIT_MIN_S: Final = 0.5
State = Literal["closed", "open", "half_open"]


class AdmittedCall(NamedTuple):
    """An admitted call. Its outcome counts only while the breaker is in the same `spell`."""

    spell: int
    probe: bool


class Notification(NamedTuple):
    """Outcomes not yet written to the group: an optional success, then `failures` failures."""

    success: bool = False
    failures: int = 0
    verdict: Literal["", "open", "reopen", "close"] = ""
    """`reopen` follows a failed probe, and applies only if the rows still show an open breaker."""


NOTHING: Final = Notification()


class Circuit(GuardState):
    """The state of one breaker in this process."""

    def __init__(self, transport: GroupTransport, name: str) -> None:
        super().__init__(transport, name, Rows(transport, BREAKERS, name, f"breaker {name!r}"))
        self._found: dict[str, Row] = {}
        self._rest_seen = (0, 0.0)
        """The lease of the rest period, and when this process first saw it."""
        self._notification = NOTHING
        self._notified_at = 0.0
        self._sending = False
        self._deletions = 0
        """The number of `delete` calls in progress. No outcome is written meanwhile."""
        self._streak = 0
        self._reason = ""
        self._spell = 0
        self._own: bool | None = None
        """Whether the breaker is open, while this process is ahead of the rows. Otherwise None."""
        self._own_rest_until = 0.0
        self._probe_at: float | None = None
        """When this process began a probe that has not ended."""

    @property
    def idle(self) -> bool:
        return super().idle and self._own is None

    def name_options(self, options: Options) -> bool:
        notification = super().name_options(options)
        if notification:
            self._begin()
        return notification

    def wind_down(self) -> None:
        """Do nothing, because all outcomes are already being written."""

    # --- state ------------------------------------------------------------------------------------

    def _option(self, name: str) -> float:
        return self._options(self._found).get(name, USUAL[name])

    def _shared(self) -> tuple[int, str, bool]:
        row = self._found.get(STATE)
        return (0, "", False) if row is None else (row.fields[0], row.fields[1], row.fields[2])

    def _see(self, found: dict[str, Row]) -> None:
        was_open = self._shared()[2]
        self._found = found
        self._spell += self._shared()[2] != was_open
        if REST in found and found[REST].lease != self._rest_seen[0]:
            self._rest_seen = found[REST].lease, self._now()

    def _is_open(self) -> bool:
        return self._shared()[2] if self._own is None else self._own

    def _rest_left_s(self) -> float:
        """Return an upper bound on the remaining rest period.

        A new leader restarts all leases, so this process also counts the time itself.
        """
        rest = self._found.get(REST)
        shared = 0.0 if rest is None else self._rest_seen[1] + self._option("rest")
        if rest is not None and rest.fields:
            shared = min(shared, self._deadlines.local(rest.fields[0]))
        return max(shared, self._own_rest_until) - self._now()

    async def state(self, timeout: float | None) -> State:
        self._see(await self.rows.read(timeout=timeout))
        if not self._is_open():
            return "closed"
        await self._deadlines.refresh(timeout)
        return "open" if self._rest_left_s() > 0 else "half_open"

    # --- calls ------------------------------------------------------------------------------------

    async def admit(self) -> AdmittedCall:
        """Admit a call, or raise `BreakerOpen`."""
        with suppress(Unavailable):
            self._see(await self.rows.read("local", CHECK_S))
            if self._is_open():
                await self._deadlines.refresh(CHECK_S)
        if not self._is_open():
            return AdmittedCall(self._spell, probe=False)
        if self._rest_left_s() <= 0:
            self._own_rest_until = self._now() + self._option("rest")
            self._probe_at = self._now()
            if await self._may_probe():
                return AdmittedCall(self._spell, probe=True)
            self._probe_at = None
        left_s = max(0.0, self._rest_left_s())
        raise BreakerOpen(
            f"{self.rows.what} is open; the next probe is due within {left_s:.1f} s. The last "
            f"failure: {self._reason if self._own else self._shared()[1]}",
            retry_after=min(left_s, self._probe_wait_s()),
        )

    def _probe_wait_s(self) -> float:
        """A probe may close the breaker at any moment, so callers wait as long as it has taken."""
        rest, since = self._found.get(REST), self._probe_at
        if since is None and rest is not None and any(rest.fields[1:2]):
            since = self._rest_seen[1]
        return math.inf if since is None else max(PROBE_WAIT_MIN_S, self._now() - since)

    async def _may_probe(self) -> bool:
        if self._own is None:
            with suppress(Unavailable):
                return await self._rest(self._shared()[1], is_probe=True)
        return True

    def on_ended(self, passage: AdmittedCall, failure: str | None) -> None:
        """Record a call's outcome. `failure` is the reason, or None for a success."""
        if passage.spell != self._spell:
            return
        if self._notification == NOTHING and not self._sending:
            self._streak = self._shared()[0]
        if failure is not None:
            self._streak, self._reason = self._streak + 1, failure
            if passage.probe or self._streak >= self._option("failures"):
                self._become("reopen" if passage.probe and self._own is None else "open")
            else:
                self._tell(self._notification._replace(failures=self._notification.failures + 1))
        elif passage.probe:
            self._become("close")
        elif self._streak:
            self._streak = 0
            self._tell(Notification(success=True, verdict=self._notification.verdict))

    def _become(self, verdict: Literal["open", "reopen", "close"]) -> None:
        is_open = verdict != "close"
        self._own, self._streak, self._spell = is_open, 0, self._spell + 1
        self._probe_at = None
        self._own_rest_until = self._now() + self._option("rest") if is_open else 0.0
        self._tell(Notification(verdict=verdict))

    async def reset(self) -> None:
        await self.rows.write(self.rows.delete(STATE), self.rows.delete(REST))
        self._become("close")

    async def delete(self, timeout: float | None) -> bool:
        self._deletions += 1
        try:
            existed = await super().delete(timeout)
        finally:
            self._deletions -= 1
            self._begin()
        self._notification, self._own, self._probe_at = NOTHING, None, None
        self._streak, self._own_rest_until, self._spell = 0, 0.0, self._spell + 1
        self._see({})
        return existed

    # --- writing to the group ---------------------------------------------------------------------

    def _tell(self, notification: Notification) -> None:
        self._notification, self._notified_at = notification, self._now()
        self._begin()

    async def _run(self) -> None:
        while self._notification != NOTHING or self._unsent or self._own is not None:
            try:
                self._see(await self._read())
                if self._deletions:
                    return
                if self._now() > self._notified_at + self._option("rest") + self._transport.seconds(
                    None
                ):
                    self._notification = NOTHING  # too old, as after a long network partition
                if self._notification == NOTHING:
                    self._own = None
                else:
                    await self._hand_in()
                self._record(None)
            except QuorateError as error:
                self._record(error)
                if not may_pass(self._transport, error):
                    return
                await asyncio.sleep(AGAIN_S)

    async def _hand_in(self) -> None:
        notification, self._notification = self._notification, NOTHING
        self._sending = True
        done = False
        try:
            done = await self._write(notification)
            self._see(await self.rows.read("local"))
        except QuorateError as error:  # never count a failure twice
            done = done or (error.outcome == "unknown" and not notification.verdict)
            raise
        finally:
            self._sending, later = False, self._notification
            if not done and not later.verdict:
                failures = later.failures + (0 if later.success else notification.failures)
                self._notification = Notification(
                    notification.success or later.success, failures, notification.verdict
                )

    async def _write(self, notification: Notification) -> bool:
        """Write the outcomes. Return False if another process changed the state first."""
        count, _, is_open = self._shared()
        if is_open and not notification.verdict:
            return True
        if notification.verdict == "reopen" and not is_open:
            self._own_rest_until = 0.0  # it was closed or deleted during the probe
            return True
        count = notification.failures + (
            0 if notification.success or notification.verdict else count
        )
        if notification.verdict in ("open", "reopen") or count >= self._option("failures"):
            return await self._rest(self._reason)
        rows = self.rows
        state = rows.put(STATE, count, self._reason, False) if count else rows.delete(STATE)
        same = rows.same(STATE, self._found.get(STATE))
        return await rows.write(state, rows.delete(REST), given=[same])

    async def _rest(self, reason: str, *, is_probe: bool = False) -> bool:
        """Start a rest period, unless the state has changed since it was read."""
        rows = self.rows
        same, state = rows.same(STATE, self._found.get(STATE)), rows.put(STATE, 0, reason, True)
        await self._deadlines.refresh()
        deadline_ms = self._deadlines.after(self._option("rest"))
        lease = await rows.timer(self._option("rest"))
        try:
            rest = rows.put(REST, deadline_ms, is_probe, lease=lease)
            return await rows.write(state, rest, given=[same])
        except LeaseExpired:  # the rest period has already ended
            return await rows.write(state, given=[same])
