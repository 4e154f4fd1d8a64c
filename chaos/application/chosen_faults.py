"""The faults of links that a test injects itself, for chaos tests and virtual tests alike."""

from abc import ABC, abstractmethod
from collections.abc import Collection
from itertools import permutations

from quorate.core.errors import UsageError


class ChosenFaults(ABC):
    """Translates `partition`, `cut` and `latency` into the conditions of single links."""

    @abstractmethod
    def _host_ids(self) -> Collection[str]:
        """Return the IDs of all hosts, including those that are down."""

    @abstractmethod
    async def _set_links(self, pairs: list[tuple[str, str]], delay_ms: int | None) -> None:
        """Replace the fault of each (sender, receiver). Without a delay, its traffic is dropped."""

    async def partition(self, *groups: str | Collection[str]) -> None:
        """Drop all traffic between groups of hosts, until `heal`.

        Args:
            *groups: Each is a host ID or a collection of IDs. The hosts that are not named form one
                more group, so `partition("b")` isolates b.

        Raises:
            UsageError: A host is unknown or in two groups, or all hosts are in one group.
        """
        sides = [[group] if isinstance(group, str) else list(group) for group in groups]
        side_of = {host: place for place, side in enumerate(sides) for host in side}
        self._check(*side_of)
        links = permutations(self._host_ids(), 2)
        pairs = [(a, b) for a, b in links if side_of.get(a) != side_of.get(b)]
        if not pairs or len(side_of) != sum(map(len, sides)):
            raise UsageError(
                f"invalid partition {sides}: form two or more disjoint groups of hosts"
            )
        await self._set_links(pairs, None)

    async def cut(self, sender: str, receiver: str) -> None:
        """Drop the traffic from one host to another, in that direction only, until `heal`.

        Args:
            sender: The host whose messages are dropped.
            receiver: The host that no longer receives them.

        Raises:
            UsageError: There is no such link.
        """
        await self._set_links([self._link(sender, receiver)], None)

    async def latency(self, one: str, other: str, *, ms: int) -> None:
        """Delay the traffic between two hosts in both directions, until `heal`.

        Args:
            one: The ID of a host.
            other: The ID of another host.
            ms: The delay in each direction, in milliseconds.

        Raises:
            UsageError: There is no such link, or `ms` is below 1.
        """
        if not ms >= 1:
            raise UsageError(f"ms must be at least 1, not {ms}; use heal() to remove a delay")
        await self._set_links([self._link(one, other), (other, one)], int(ms))

    def _link(self, sender: str, receiver: str) -> tuple[str, str]:
        if (pair := (sender, receiver)) not in permutations(self._host_ids(), 2):
            raise UsageError(f"there is no link {pair!r}")
        return pair

    def _check(self, *hosts: str) -> None:
        known = self._host_ids()
        for host in hosts:
            if host not in known:
                raise UsageError(f"there is no host {host!r}: use one of {', '.join(known)}")
