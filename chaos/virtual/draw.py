"""Derives the options of a simulated run from its seed. Equal seeds give equal options."""

import random
from collections.abc import Sequence
from typing import Any

from quorate.chaos.virtual.faults import USUAL
from quorate.chaos.virtual.nemesis import plan
from quorate.chaos.virtual.network import LinkProfile
from quorate.chaos.virtual.options import SECONDS, Options

FAILING_PER_S_MAX = 1.0
"""Each disk failure stops a host for a second or two, so a higher rate prevents all progress."""


def draw(
    seed: int,
    subjects: tuple[str, ...],
    *,
    seconds: float = SECONDS,
    kinds: Sequence[str] = tuple(USUAL),
    per_s: float | None = None,
    hosts: int | None = None,
    drift: float = 0.01,
    settings: dict[str, Any] | None = None,
    **more: Any,
) -> Options:
    """Choose the cluster size, network conditions and fault schedule for a seed.

    A run uses one kind of fault, two kinds, or all of `kinds`. Runs with few kinds exercise each of
    them more often.

    Args:
        seed: Determines every random choice.
        subjects: The names of the subjects to run.
        seconds: Virtual seconds during which faults are injected. Defaults to 5.
        kinds: The kinds of fault to choose from. Defaults to process, link, clock and disk faults
            that lose no durable data.
        per_s: The average number of faults per virtual second. By default, 0.5, 1 or 2.
        hosts: The number of hosts. By default, 3, 4 or 5.
        drift: The largest error of a machine's clock rate, as a fraction. Defaults to 0.01.
        settings: Keyword arguments for every `Host`.
        **more: Extra options, which subjects read from `options.more`. The special option
            `all_kinds=True` uses all of `kinds` in every run.

    Returns:
        The options to pass to `Run`.
    """
    rng = random.Random(f"virtual {seed}")
    count = rng.choice((3, 3, 3, 4, 5))
    wan = rng.random() < 0.15
    weather = LinkProfile(
        delay_min_s=0.01 if wan else 0.0003,
        delay_max_s=0.03 if wan else 0.003,
        ghost_probability=rng.choice((0.0, 0.3, 0.8)),
    )
    chosen, often = _some(rng, kinds), rng.choice((0.5, 1.0, 2.0))
    if more.pop("all_kinds", False):
        chosen = tuple(kinds)
    if "failing_disk" in chosen and len(chosen) < 3:
        often = min(often, FAILING_PER_S_MAX)
    return Options(
        seed=seed,
        subjects=subjects,
        faults=plan(seed, chosen, per_s or often, seconds),
        seconds=seconds,
        hosts=hosts or count,
        weather=weather,
        drift=drift,
        skew_s=rng.choice((0.0, 0.05, 0.3)),
        settings=settings or {},
        more=more,
    )


def _some(rng: random.Random, kinds: Sequence[str]) -> tuple[str, ...]:
    roll = rng.random()
    if roll < 0.2:
        return (rng.choice(kinds),)
    if roll < 0.7 and len(kinds) > 1:
        return tuple(rng.sample(kinds, 2))
    return tuple(kinds)
