"""The leader's side of leases: it answers keepalives and proposes expiries.

It also proposes sweeps when the end of a lease stops more agents than one command can.

Invariants (`core/machine/lease_clock.py` has the reasons):

- The lease clock starts only after this leader has applied all entries of earlier terms.
- A keepalive is answered only after a round that started after its arrival has confirmed that this
  host leads. Keepalives share these rounds, which wait for no disk.
- A lease is reported as ended only after this host has applied its grant, if there was one.
- An expiry is proposed only after such a round, so a leader that could not be reached blames no
  holder. It goes through the log like any other command.
"""

from typing import Any, cast

from quorate.core.coordination.leases import LEASES_PER_MESSAGE_MAX
from quorate.core.errors import NotCommitted, NotLeader
from quorate.core.group.group import Group
from quorate.core.group.rpc import HEDGE, Reply
from quorate.core.group.transport import KEEPALIVE
from quorate.core.machine.agents.agent_commands import agent_sweep
from quorate.core.machine.lease_clock import LeaseClock
from quorate.core.system.clock import NO_TIMER

START_RETRY_S = 0.05
SWEEP_MIN_S = 0.02
AWAY_S = 0.2
"""A check for expiries that ends this late means that the host was stalled or cut off."""
ROUND_GAP_S = 0.1
"""The average time between two confirmation rounds, unless a keepalive cannot wait that long."""
ROUNDS_AT_ONCE_MAX = 5
"""Rounds that may follow each other without that gap, so that a few holders never wait."""

Keepalive = tuple[list[int], Reply]

EXPIRY = "the expiry of leases"
SWEEP = "the removal of agents whose owners ended"


class LeaseKeeper:
    """One per host. It is active only while the host leads."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._clock = LeaseClock()
        self._active_term = 0
        self._timer = NO_TIMER
        self._timer_at = 0.0
        self._retry = NO_TIMER
        self._stopped = False
        self._sweeping = False
        self._checking_term = 0
        """The term in which a check for expiries waits for its round, or 0."""
        self._unconfirmed: list[Keepalive] = []
        self._round_timer = NO_TIMER
        self._round_at = 0.0
        self._next_round_at = float("-inf")
        group.requests.handle(KEEPALIVE, self.on_keepalive)
        group.requests.handle(HEDGE, self._on_hedge)

    # --- leadership -------------------------------------------------------------------------------

    def on_leader(self) -> None:
        """The leader or its term changed."""
        if self._active_term and (not self._group.leads or self._group.term != self._active_term):
            self._active_term = 0
            self._clock.on_lose_leadership()
            _refuse(self._take_unconfirmed())
        if self._group.leads and not self._active_term:
            self._start()

    def _start(self) -> None:
        """Wait until all entries of earlier terms are applied, then restart every lease's TTL."""
        self._retry = NO_TIMER
        term = self._group.term
        if self._stopped or not self._group.leads:
            return

        def confirmed(index: int | None, refusal: object) -> None:
            if self._stopped or not self._group.leads or self._group.term != term:
                return
            if index is None:
                self._retry = self._group.scheduler.call_later(START_RETRY_S, self._start)
            elif self._active_term != term:
                self._active_term = term
                now = self._group.clock.monotonic()
                self._clock.on_become_leader(now, self._group.machine.leases(), term=term)
                self._plan()
                self._sweep()

        self._group.read_index(confirmed)

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: list[tuple[int, int, int]]) -> None:
        """Track the leases that an entry granted or ended, as (lease, ttl_ms, generation)."""
        if self._active_term and changes:
            self._clock.on_changes(self._group.clock.monotonic(), changes)
            self._plan()
            self._sweep()

    def on_keepalive(self, peer: str, args: list[Any], reply: Reply) -> None:
        """Handle `[[lease, ...]]`. Reply with those renewed; the others have ended for good."""
        (wanted,) = args
        if not isinstance(wanted, list) or len(cast(list[Any], wanted)) > LEASES_PER_MESSAGE_MAX:
            raise ValueError("leases")
        leases = [int(lease) for lease in cast(list[Any], wanted)]
        if not self._active_term:
            reply(
                NotLeader(
                    "this host is not the leader, or is not ready yet", leader=self._group.leader
                )
            )
            return
        self._unconfirmed.append((leases, reply))
        now = self._group.clock.monotonic()
        patience_s = min((self._clock.patience_s(lease, now) for lease in leases), default=0.0)
        for lease in leases:
            self._clock.postpone(lease, now)
        at = min(self._next_round_at, now + patience_s)
        if at <= now:
            self._confirm()
        elif self._round_timer is NO_TIMER or at < self._round_at:
            self._round_timer.cancel()
            self._round_at = at
            self._round_timer = self._group.scheduler.call_later(at - now, self._confirm)

    def _on_hedge(self, peer: str, args: list[Any], reply: Reply) -> None:
        """Pass `[leader, [lease, ...]]` on as a keepalive."""
        leader, leases = args
        if leader == self._group.leader:
            self._group.requests.notify(leader, KEEPALIVE, [leases])
        reply(None)

    # --- confirmation -----------------------------------------------------------------------------

    def _take_unconfirmed(self) -> list[Keepalive]:
        self._round_timer.cancel()
        taken, self._unconfirmed, self._round_timer = self._unconfirmed, [], NO_TIMER
        return taken

    def _confirm(self) -> None:
        """Start one round for the keepalives that have arrived. Later ones need a later round."""
        keepalives, term = self._take_unconfirmed(), self._active_term
        began = self._group.clock.monotonic()
        earliest = began - (ROUNDS_AT_ONCE_MAX - 1) * ROUND_GAP_S
        self._next_round_at = min(max(self._next_round_at, earliest), began) + ROUND_GAP_S

        self._group.confirm_leadership(
            lambda leads: self._answer(keepalives, term if leads else None, caught_up=False)
        )

    def _answer(self, keepalives: list[Keepalive], term: int | None, *, caught_up: bool) -> None:
        """Answer keepalives whose round has confirmed `term`, or has failed if that is None."""
        if self._active_term != term:
            _refuse(keepalives)
            return
        now = self._group.clock.monotonic()
        undecided: list[Keepalive] = []
        for leases, reply in keepalives:
            renewed = [lease for lease in leases if self._clock.keepalive(lease, now)]
            if caught_up or len(renewed) == len(leases):
                reply(renewed)
            else:  # the holder may have applied the grant before this host
                undecided.append((leases, reply))
        if undecided:
            self._group.read_index(
                lambda index, _: self._answer(
                    undecided, None if index is None else term, caught_up=True
                )
            )
        self._sweep()

    # --- expiry ----------------------------------------------------------------------------------

    def _plan(self) -> None:
        at = self._clock.next_due()
        if at is None or self._stopped or not self._active_term:
            return
        now = self._group.clock.monotonic()
        at = max(at, now + SWEEP_MIN_S)
        if self._timer is not NO_TIMER:
            if self._timer_at <= at:
                return
            self._timer.cancel()
        self._timer_at = at
        self._timer = self._group.scheduler.call_later(at - now, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = NO_TIMER
        if self._stopped or not self._active_term:
            return
        term, planned_at = self._active_term, self._timer_at
        if not self._clock.is_due(self._group.clock.monotonic()):
            self._plan()
        elif self._checking_term != term:
            self._checking_term = term
            self._group.confirm_leadership(lambda leads: self._expire(term, planned_at, leads))

    def _expire(self, term: int, planned_at: float, leads: bool) -> None:
        """Propose the expiries that are still due now that a majority has answered."""
        if self._checking_term == term:
            self._checking_term = 0
        if not leads or self._active_term != term:
            return
        now = self._group.clock.monotonic()
        # An expiry that fails, or is not proposed, becomes due again.
        for command in self._clock.due(now, was_away=now - planned_at > AWAY_S):
            if not self._group.propose_upkeep(EXPIRY, command, 32, lambda _: None):
                break
        self._plan()

    # --- agents that are waiting to be stopped ----------------------------------------------------

    def _sweep(self) -> None:
        """Propose one sweep after another until no agent is waiting to be stopped."""
        if self._sweeping or self._stopped or not self._active_term:
            return
        if not self._group.machine.agents_dying:
            return

        def swept(succeeded: bool) -> None:
            self._sweeping = False
            if succeeded:
                self._sweep()  # after an error, the next keepalive restarts the sweep

        self._sweeping = True
        if not self._group.propose_upkeep(SWEEP, agent_sweep(), 32, swept):
            self._sweeping = False

    def stop(self) -> None:
        self._stopped = True
        self._active_term = 0
        _refuse(self._take_unconfirmed())
        self._timer.cancel()
        self._retry.cancel()

    def statistics(self) -> dict[str, object]:
        return {"active_term": self._active_term, **self._clock.statistics()}


def _refuse(keepalives: list[Keepalive]) -> None:
    for _, reply in keepalives:
        reply(NotCommitted("the leadership could not be confirmed"))
