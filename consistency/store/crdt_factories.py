"""The methods that create CRDT handles, shared by stores and agent state.

A subclass must provide `operate` and `read_crdt`.
"""

from typing import Any

from quorate.consistency.store import crdt_handles


class TypedKeys:
    """Creates CRDT handles. A handle has no state, and creating one reads and writes nothing."""

    def g_counter(self, key: str) -> crdt_handles.GCounter:
        """Access a key as a grow-only counter.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the counter.
        """
        return crdt_handles.GCounter(self._store(), key)

    def pn_counter(self, key: str) -> crdt_handles.PnCounter:
        """Access a key as a counter that can be incremented and decremented.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the counter.
        """
        return crdt_handles.PnCounter(self._store(), key)

    def g_set(self, key: str) -> crdt_handles.GSet:
        """Access a key as a grow-only set.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the set.
        """
        return crdt_handles.GSet(self._store(), key)

    def two_phase_set(self, key: str) -> crdt_handles.TwoPhaseSet:
        """Access a key as a set in which removal is permanent.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the set.
        """
        return crdt_handles.TwoPhaseSet(self._store(), key)

    def or_set(self, key: str) -> crdt_handles.OrSet:
        """Access a key as an observed-remove set, in which an addition wins over a concurrent
        removal.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the set.
        """
        return crdt_handles.OrSet(self._store(), key)

    def lww_register(self, key: str) -> crdt_handles.LwwRegister:
        """Access a key as a last-write-wins register.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the register.
        """
        return crdt_handles.LwwRegister(self._store(), key)

    def mv_register(self, key: str) -> crdt_handles.MvRegister:
        """Access a key as a multi-value register, which keeps all concurrent writes.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the register.
        """
        return crdt_handles.MvRegister(self._store(), key)

    def flag(self, key: str) -> crdt_handles.Flag:
        """Access a key as a boolean flag, for which enabling wins over concurrent disabling.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the flag.
        """
        return crdt_handles.Flag(self._store(), key)

    def or_map(self, key: str) -> crdt_handles.OrMap:
        """Access a key as a map whose fields are CRDTs.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the map.
        """
        return crdt_handles.OrMap(self._store(), key)

    def sequence(self, key: str) -> crdt_handles.Sequence:
        """Access a key as a list that hosts can edit concurrently.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.

        Returns:
            A handle for the sequence.
        """
        return crdt_handles.Sequence(self._store(), key)

    def _store(self) -> Any:
        return self
