"""Consumer groups for workers that keep no state, such as those that only use HTTP.

Each take has its own lease, so a message that is not finished in time is taken over like that of a
dead host. Its token holds everything that any host needs to end the take.
"""

import asyncio
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from quorate.core.errors import Unavailable, UsageError
from quorate.core.machine import commands
from quorate.core.system.clock import countdown
from quorate.core.values import codec, typed
from quorate.hosts.agents.model.transactions import propose_or_raise
from quorate.hosts.topics import attempts, rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.consumers import missed
from quorate.hosts.topics.remote_groups import ConsumerGroupId, DelegatedConsumer, Policy, State

TOKEN_CHARS_MAX: Final = 2000
Delegate = Callable[[ConsumerGroupId, State], AbstractContextManager[DelegatedConsumer]]


class Take(NamedTuple):
    """A message that a worker holds."""

    which: ConsumerGroupId
    policy: Policy
    lease: int
    position: int = 0

    @property
    def token(self) -> str:
        plain = [list(self.which), list(self.policy), self.lease, self.position]
        return urlsafe_b64encode(codec.dumps(plain)).decode()

    def failed(self, why: str, *, again: bool) -> State:
        """Return the report of a failed attempt. Without `again`, it is the last one."""
        policy = self.policy if again else (1, 0, 0)
        return {"failed": [(self.position, why, policy, None, b"")]}

    def postponed(self, wait_s: float) -> State:
        """Return the report that hands the message back after a wait."""
        return {"failed": [(self.position, "", self.policy, wait_s, b"")]}


def take_of(topic: str, token: str) -> Take:
    """Parse the token of a message of `topic`. Raises `UsageError`."""
    with suppress(ValueError, codec.Malformed):
        plain = codec.loads(urlsafe_b64decode(token[:TOKEN_CHARS_MAX]))
        shape = tuple[tuple[str, str, str], Policy, int, int]
        which, policy, lease, position = typed.read(plain, shape, "a token")
        if which[0] == topic and 0 < lease < 1 << 63:
            return Take(ConsumerGroupId(*which), policy, lease, position)
    raise UsageError(
        f"invalid token {token!r:.60}: use the `token` that came with a message of topic {topic!r}"
    )


class StatelessWorkers:
    """Takes and ends messages for such workers. `delegate` is `Topics.delegated`."""

    def __init__(self, background: BackgroundWork, delegate: Delegate) -> None:
        self._background = background
        self._group = background.group
        self._delegate = delegate
        self._turns: WeakValueDictionary[ConsumerGroupId, asyncio.Lock] = WeakValueDictionary()
        """Workers claim one at a time, so that a new message does not cost each of them a lease."""

    async def take(
        self,
        which: ConsumerGroupId,
        policy: Policy,
        *,
        first: int | None,
        ttl_s: float,
        timeout_s: float,
        is_connected: Callable[[], bool],
    ) -> tuple[Take, rows.Row] | None:
        """Wait for a message and claim it.

        Args:
            which: The consumer group.
            policy: The retry policy of the worker.
            first: Where the group starts if it does not exist yet. None is the next message.
            ttl_s: How long the take lasts unless its lease is renewed.
            timeout_s: How long to wait for a message.
            is_connected: Returns whether the worker can still receive the message.

        Returns:
            The take and its message, or None if no message was available in time.

        Raises:
            Compacted: The group has missed dropped messages.
            Unavailable: No majority answered in time.
        """
        left = countdown(self._group.clock, timeout_s)
        await self._group.read_point("linearizable", None)
        state: State = {"asking": 1, "policy": policy, "first": first}
        while await self._wait(which, state, left()) and is_connected():
            async with self._turns.setdefault(which, asyncio.Lock()):
                is_left = await self._wait(which, state, 0)
                found = await self._claim(which, policy, ttl_s) if is_left else None
            if found and is_connected():
                return found
            if found:
                await self.end(found[0], {}, None)
            if not left():
                break
        return None

    async def _wait(self, which: ConsumerGroupId, state: State, seconds: float) -> bool:
        with self._delegate(which, state) as share:
            return await share.wait(seconds)

    async def _claim(
        self, which: ConsumerGroupId, policy: Policy, ttl_s: float
    ) -> tuple[Take, rows.Row] | None:
        take = Take(which, policy, self._group.new_id())
        grant = commands.lease_grant(int(ttl_s * 1000), take.lease)
        state: State = {"asking": 1, "policy": policy, "lease": take.lease}
        try:
            await propose_or_raise(self._group, grant, 32, None, "lease")
            with self._delegate(which, state) as share:
                taken, _ = await share.run(self._group.timeout_s)
        except BaseException:
            self._background.soon(self._release, which.topic, take.token)
            raise
        if not taken:
            await self._revoke(take, None)
            return None
        position, data = taken[0]
        if data is None:
            await self.end(take, {"finished": [position]}, None)
            raise missed(which.topic, which.group)
        return take._replace(position=position), rows.decode_row(data)

    async def is_held(self, take: Take, timeout_s: float | None) -> bool:
        """Return whether the take still has its claim, which a purge, for example, deletes."""
        topic, group, pattern = take.which
        key = rows.key_of(rows.CLAIM, topic, rows.id_of(group, pattern), f"{take.position:016x}")
        claim = rows.get(await self._group.read_point("linearizable", timeout_s), key)
        return claim is not None and attempts.read_claim(claim).lease == take.lease

    async def _release(self, topic: str, token: str) -> None:
        await self.end(take_of(topic, token), {}, None)

    async def end(self, take: Take, report: State, timeout_s: float | None) -> None:
        """End a take. Without a report, its message is handed back. Repeating this has no effect.

        Raises:
            Unavailable: No majority answered in time.
        """
        await self._group.read_point("linearizable", timeout_s)
        with self._delegate(take.which, {**report, "lease": take.lease}) as share:
            await share.run(self._group.seconds(timeout_s))
        await self._revoke(take, timeout_s)

    async def _revoke(self, take: Take, timeout_s: float | None) -> None:
        with suppress(Unavailable):  # it expires
            await self._group.propose(commands.lease_revoke(take.lease), 16, timeout_s)
