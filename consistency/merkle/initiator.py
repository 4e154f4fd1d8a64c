"""The initiating side of one exchange: request window, retries and deadline.

At most `window_requests` requests are in flight or being processed, and a rate limiter paces them.
Requests are idempotent and may be resent, and late or duplicate responses are ignored. A session
ends exactly once, and its report is complete only if every step succeeded.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import NamedTuple

from quorate.consistency.merkle import messages
from quorate.consistency.merkle.ports import Message, Send
from quorate.consistency.merkle.steps import Round, Step
from quorate.consistency.merkle.transfer import SyncStep
from quorate.core.errors import UsageError
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler, Timer


@dataclass(frozen=True, slots=True)
class ExchangeConfig:
    """Limits of all exchanges of one host."""

    window_requests: int = 2
    request_timeout_s: float = 2.0
    tries_max: int = 5
    busy_s: float = 0.1
    round_s: float = 120.0
    """The deadline of one exchange. The next exchange handles any remaining differences."""
    rate_bytes_s: float = 32 * 2**20
    """Both directions together, over all exchanges begun here."""
    burst_bytes: int = 1 << 20
    sessions_per_peer_max: int = 2
    pushes_per_peer_max: int = 4
    part_bytes: int = 1 << 20
    """A larger state is transferred in parts of about this size."""


class Report(NamedTuple):
    """The result of one exchange. The byte counts are estimates."""

    peer: str
    complete: bool
    """Whether both hosts now durably have everything that either had at the start, in the requested
    stores and partitions.
    """
    why: str
    """The reason if the exchange is not complete."""
    partitions: tuple[int, ...]
    actors: tuple[int, ...]
    """The peer's current and former actors. Empty if it never answered."""
    applied: Mapping[int, int]
    """The peer's applied vector at the start. Empty if it never answered."""
    others: Mapping[str, int]
    """Stores that the peer has and that were not asked for, with their numbers of replicas."""
    rounds: int
    keys_sent: int
    keys_received: int
    keys_changed: int
    buckets_differing: int
    bytes_sent: int
    bytes_received: int
    took_s: float


class Pacer:
    """A token bucket that limits bytes per second."""

    def __init__(self, clock: Clock, rate_bytes_s: float, burst_bytes: int) -> None:
        self._clock = clock
        self._rate = rate_bytes_s
        self._burst_s = burst_bytes / rate_bytes_s
        self._paid_until = clock.monotonic() - self._burst_s

    def spend(self, size_bytes: int) -> None:
        earliest = self._clock.monotonic() - self._burst_s
        self._paid_until = max(self._paid_until, earliest) + size_bytes / self._rate

    def wait_s(self) -> float:
        """Return the seconds until the next request may be sent."""
        return max(0.0, self._paid_until - self._clock.monotonic())


@dataclass(eq=False, repr=False, slots=True)
class _Flight:
    """A request in flight."""

    step: Step
    message: Message
    tries: int = 0
    timer: Timer = NO_TIMER


@dataclass(eq=False, repr=False)
class ExchangeInitiator:
    """Runs the steps of one exchange with one peer."""

    number: int
    peer: str
    whole: Round
    steps: Sequence[Step]
    _: KW_ONLY
    config: ExchangeConfig
    clock: Clock
    scheduler: Scheduler
    pacer: Pacer
    send: Send
    finished: Callable[[ExchangeInitiator, Report], None]

    def __post_init__(self) -> None:
        self._waiting = deque(self.steps)
        self._flights: dict[int, _Flight] = {}
        self._using = 0
        self._requests = 0
        self._synced = False
        self._paced = NO_TIMER
        self._deadline = NO_TIMER
        self._began_at = self.clock.monotonic()
        self.ended = False
        self.rounds = self.bytes_sent = self.bytes_received = 0

    def begin(self) -> None:
        if self.ended:
            return
        self._deadline = self.scheduler.call_later(
            self.config.round_s, lambda: self.end("the round took too long")
        )
        self._pump()

    def end(self, why: str = "") -> None:
        """End the exchange now. `why` is empty on success."""
        if self.ended:
            return
        self.ended = True
        for timer in (self._deadline, self._paced, *(f.timer for f in self._flights.values())):
            timer.cancel()
        self._flights.clear()
        self._waiting.clear()
        self.finished(self, self._report(why))

    # --- requests ---------------------------------------------------------------------------------

    def _pump(self) -> None:
        while not self.ended and self._waiting:
            if len(self._flights) + self._using >= self.config.window_requests:
                return
            wait_s = self.pacer.wait_s()
            if wait_s > 0:
                if self._paced is NO_TIMER:
                    self._paced = self.scheduler.call_later(wait_s, self._on_paced)
                return
            step = self._waiting.popleft()
            body, rest = step.request(self.whole)
            if rest is not None:
                self._waiting.appendleft(rest)
            if body is not None:
                self._requests += 1
                request = messages.message(self.number, self._requests, step.what, body)
                self._flights[self._requests] = flight = _Flight(step, request)
                if body.get("states"):
                    self._launch_durably(self._requests, flight)
                else:
                    self._launch(self._requests, flight)
        if not self._flights and not self._using and not self.ended:
            self._last()

    def _last(self) -> None:
        """Make both hosts sync their disks, and then end the exchange."""
        if self._synced or not self._requests:
            self.end()
        else:
            self._synced = True
            self._waiting.append(SyncStep())
            self._pump()

    def _on_paced(self) -> None:
        self._paced = NO_TIMER
        self._pump()

    def _launch_durably(self, number: int, flight: _Flight) -> None:
        """Send a request once its states are on disk; see `ExchangeResponder._reply_states`."""

        def durable() -> None:
            if number in self._flights:
                self._launch(number, flight)

        self.whole.data.barrier(durable)

    def _launch(self, number: int, flight: _Flight) -> None:
        """Send the request, the first time or again."""
        if flight.tries >= self.config.tries_max:
            self.end("the peer does not answer")
            return
        flight.tries += 1
        size = messages.size_of(flight.message)
        wait_s = self.config.request_timeout_s
        if self.send(self.peer, flight.message, True):
            self.bytes_sent += size
            self.pacer.spend(size)
        else:
            wait_s = self.config.busy_s * flight.tries
        self._launch_after(wait_s, number, flight)

    def _launch_after(self, wait_s: float, number: int, flight: _Flight) -> None:
        flight.timer = self.scheduler.call_later(wait_s, lambda: self._launch(number, flight))

    # --- responses --------------------------------------------------------------------------------

    def on_answer(self, answer: Message) -> None:
        """Handle a response. A malformed one ends the exchange and raises `UsageError`."""
        number = messages.number_of(answer, "n")
        flight = self._flights.get(number)
        if flight is None or self.ended:
            return
        flight.timer.cancel()
        try:
            self._use(number, flight, answer)
        except UsageError as error:
            self.end(f"a malformed answer: {error}")
            raise

    def _use(self, number: int, flight: _Flight, answer: Message) -> None:
        size = messages.size_of(answer)
        self.bytes_received += size
        self.pacer.spend(size)
        if answer.get("busy") is True:
            flight.tries = 0
            self._launch_after(self.config.busy_s, number, flight)
            return
        del self._flights[number]
        self.rounds += 1
        self._using += 1
        flight.step.on_answer(self.whole, answer, self._then, self.end)

    def _then(self, steps: list[Step]) -> None:
        self._using -= 1
        if not self.ended:
            self._waiting.extendleft(reversed(steps))
            self._pump()

    def _report(self, why: str) -> Report:
        whole = self.whole
        return Report(
            peer=self.peer,
            complete=not why,
            why=why,
            partitions=whole.partitions,
            actors=whole.actors,
            applied=whole.applied or {},
            others=dict(whole.others),
            rounds=self.rounds,
            keys_sent=whole.keys_sent,
            keys_received=whole.keys_received,
            keys_changed=whole.keys_changed,
            buckets_differing=whole.buckets_differing,
            bytes_sent=self.bytes_sent,
            bytes_received=self.bytes_received,
            took_s=self.clock.monotonic() - self._began_at,
        )
