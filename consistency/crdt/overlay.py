"""A mapping that records changes on top of another mapping, which it never modifies."""

from collections.abc import Callable, Iterator, Mapping, MutableMapping


class Overlay[K, V](MutableMapping[K, V]):
    """A copy of `base` in constant time. It is valid for as long as `base` does not change.

    Mutable values need `fork`, which copies a value of `base` when it is first read.
    """

    def __init__(self, base: Mapping[K, V], fork: Callable[[V], V] | None = None) -> None:
        self._base = base
        self._fork = fork
        self._own: dict[K, V] = {}
        self._hidden: set[K] = set()
        """The keys of `base` that were replaced or deleted."""

    def __getitem__(self, key: K) -> V:
        if key in self._own or key in self._hidden:
            return self._own[key]
        if self._fork is None:
            return self._base[key]
        value = self[key] = self._fork(self._base[key])
        return value

    def __setitem__(self, key: K, value: V) -> None:
        self._own[key] = value
        if key in self._base:
            self._hidden.add(key)

    def __delitem__(self, key: K) -> None:
        self[key] = self[key]  # raises `KeyError`, or hides the key of `base`
        del self._own[key]

    def __iter__(self) -> Iterator[K]:
        yield from (key for key in self._base if key in self._own or key not in self._hidden)
        yield from [key for key in self._own if key not in self._base]

    def __len__(self) -> int:
        return len(self._base) - len(self._hidden) + len(self._own)
