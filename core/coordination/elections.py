"""Leader elections for applications: one leader at a time, each with a higher term.

The term is the leader's fencing token. `Election.watch` reports the latest leader and can skip
intermediate ones. The group's event history has them all.
"""

from collections.abc import AsyncIterator
from typing import Any, NamedTuple, TypeForm, Unpack

from quorate.core.calls.caller import Resource, check_read, recorded
from quorate.core.coordination.claims import Claim, Claims
from quorate.core.coordination.holders import Holder, holding
from quorate.core.coordination.kv import Level
from quorate.core.errors import LockLost
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import GroupTransport
from quorate.core.group.wait_queue import proclaimed
from quorate.core.group.watch import as_type
from quorate.core.machine import argument_checks, commands, results
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import ElectionRecord
from quorate.core.values import codec
from quorate.core.values.typed import UNTYPED, check_type


class Leader[V = Any](NamedTuple):
    """The leader of an election. Without a leader, `term` is 0 and `value` is None.

    Attributes:
        term: The leader's fencing token.
        value: The value that the leader published.
    """

    term: int
    value: V | None
    candidates: int
    """The number of other candidates that are waiting."""


def leader_of(name: str, record: ElectionRecord | None, kind: Any = object) -> Leader:
    if record is None:
        return Leader(0, None, 0)
    value = as_type(record.value, kind, "the leader of", name) if record.value else None
    return Leader(record.term, value, len(record.candidates))


class Leadership(Claim):
    """A campaign in an election. `async with` waits to be elected, and resigns after the block.

    If the leadership is lost, the block is cancelled and raises `LockLost`, and the cluster refuses
    its writes.
    """

    kind = "election"

    @property
    def term(self) -> int:
        """The fencing token of this leadership, or 0 while not leading."""
        return self._token

    async def __aenter__(self) -> Leadership:
        await self._enter()
        return self

    async def proclaim(self, value: Any, **change: Unpack[WriteKeywords]) -> None:
        """Publish a new value to the observers, keeping the leadership.

        Args:
            value: The new value.
            **change: `timeout`, `request_id` and `retry`, as for `KV.put`.

        Raises:
            LockLost: This caller is not the leader.
            Unavailable: The cluster did not answer in time.
        """
        if self.lost:
            raise LockLost(f"election {self.name!r}: not leading")
        encoded = codec.encode_value(value, marks_enums=True)
        command = commands.election_proclaim(self.name, self._token, encoded)

        async def attempt(left_s: float) -> None:
            _, _, answer = await self._group.propose(command, len(encoded) + 64, left_s)
            results.raise_for(answer, f"election {self.name!r}")

        await self._group.once.again(attempt, **change)

    async def resign(self) -> None:
        """Give up the leadership, once the fenced writes in flight have ended.

        The rest of the block runs without it, and is not fenced. This call does not raise. If the
        cluster does not answer within 2 seconds, the release continues in the background.
        """
        await self._wait_released(self._give_up())


class Election:
    """A named leader election. Get one from `host.election(name)`.

    Example:
        ```python
        election = host.election("scheduler")
        async with election.campaign("10.0.0.4:9000") as leadership:
            print("leading in term", leadership.term)
            print((await election.leader()).value)
        ```
    """

    def __init__(self, claims: Claims, name: str) -> None:
        self._claims = claims
        self._group = claims.group
        self.name = name

    @property
    def _resource(self) -> Resource:
        return Resource(self.name, is_own=False)

    def campaign(
        self,
        value: Any = None,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Leadership:
        """Create a campaign for the leadership. It starts when you enter it with `async with`.

        Args:
            value: The value that observers see while this caller leads, such as an address.
            ttl: The TTL in seconds of a dedicated lease. By default a host uses its session lease.
            timeout: Seconds to wait to be elected. By default the campaign waits indefinitely.
            wait: If False, fail immediately when another caller leads.
            holder: The name that `holders` reports. Defaults to the host's ID, or `machine:pid` for
                a client.

        Returns:
            The campaign, an async context manager.

        Raises:
            Timeout: On entering, the caller was not elected within `timeout`.
            Held: On entering with `wait=False`, another caller leads.
            LeaseExpired: The lease ended while the caller was waiting.
            LockLost: The leadership was lost inside the block, which was cancelled.
            UsageError: `value` cannot be encoded, `holder` is invalid, or the name begins
                with "quorate.shards/".
        """
        argument_checks.election(self.name)
        encoded = b"" if value is None else codec.encode_value(value, marks_enums=True)
        return Leadership(
            self._claims,
            self.name,
            ttl=ttl,
            timeout=timeout,
            value=encoded,
            wait=wait,
            holder=holder,
        )

    @recorded
    async def leader(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> Leader:
        """Read the current leader.

        Args:
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The leader's term and value. The term is 0 if there is no leader.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        record = await self._group.read(level, timeout, Machine.election, self.name)
        return leader_of(self.name, record)

    @recorded
    async def holders(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> list[Holder]:
        """Read the identity of the current leader.

        Args:
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            A list with the leader's `Holder`, or an empty list.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        record = await self._group.read(level, timeout, Machine.election, self.name)
        return list(holding(record).values())

    def watch[V = Any](self, *, type: TypeForm[V] = UNTYPED) -> AsyncIterator[Leader[V]]:
        """Follow the election's leader.

        Args:
            type: The type to convert each leader's value to, unless that is None.

        Returns:
            An async iterator of the current leader, and then of each change of term or value. A
            slow reader gets only the latest leader.

        Raises:
            WrongType: A value does not match `type`. Iterating again waits for the next change.
            Unreadable: With `type`, this host cannot decode a value.
            Stopped: The host stopped during the iteration.
        """
        return _Leaders(self._group, self.name, check_type(type))

    async def observe(self) -> AsyncIterator[Leader]:
        """Follow the election's leader as an async generator. Prefer `watch`, its synonym.

        Yields:
            The current leader, and then each change of term or value.

        Raises:
            Stopped: The host stopped.
        """
        async for leader in self.watch():
            yield leader


class _Leaders(AsyncIterator[Leader]):
    """The iterator of `watch`. Unlike a generator, it survives a wait that times out."""

    def __init__(self, transport: GroupTransport, name: str, kind: Any) -> None:
        self._transport, self._name, self._kind = transport, name, kind
        self._seen: tuple[int, bytes] | None = None

    async def __anext__(self) -> Leader:
        check_read("the watch of an election")
        record = await self._transport.wait_elected(self._name, self._seen)
        self._seen = proclaimed(record)
        return leader_of(self._name, record, self._kind)
