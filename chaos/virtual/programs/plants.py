"""Injected bugs that the generated programs must find: `quorate chaos programs --plant NAME`.

The `subject` of each is the promise that it breaks, as named in `checker.PROMISES`.
"""

from __future__ import annotations

from quorate.chaos.virtual.plant import Plant

_PLANTS: tuple[Plant, ...] = ()
PLANTS: dict[str, Plant] = {plant.name: plant for plant in _PLANTS}
