"""Position identifiers for the items of a sequence.

A place is a tuple of ints, and tuple order is sequence order. It is a path of levels (rank, actor,
run, key, seq, side). The run started by (actor, run) sorts among its siblings by rank and then
actor. The item (key, seq) sorts within its run by key. Side 0 ends the path at that item, and -1
and 1 continue to runs attached before and after it. A path is self-contained, so deleted items need
no tombstones.

Only its own actor extends a run. Consecutive insertions, forwards or backwards, stay in one run.
Runs that start concurrently at the same spot are siblings and are not interleaved.

Sources: Weidner, Kleppmann, "The Art of the Fugue" (2023), for the tree with sides; Weidner's
position strings for runs as the unit of nesting. Ranks and keys are spaced, so repeated insertion
at one spot adds one level per about 32 halvings.
"""

from typing import Final

Place = tuple[int, ...]

LEVEL: Final = 6
SPACE: Final = 1 << 32
_KEY = 3
_SEQ = 4
_SIDE = 5


def between(left: Place, right: Place, actor: int, first: int, count: int) -> list[Place]:
    """Places for `count` new items between two neighbours, ascending; () is the edge.

    The items have the dots (actor, first), (actor, first + 1), ... and share one run.
    """
    run_left = left[:-3]
    run_right = right[:-3]
    ends = bool(left) and left[-LEVEL + 1] == actor
    begins = bool(right) and right[-LEVEL + 1] == actor
    is_inside = ends and begins and run_left == run_right
    step = (right[-3] - left[-3]) // (count + 1) if is_inside else 0
    if step:
        run = run_left
        low = left[-3] + step
    elif ends and right[: len(run_left)] != run_left:
        run = run_left
        low = left[-3] + SPACE
    elif begins and left[: len(run_right)] != run_right:
        run = run_right
        low = right[-3] - SPACE - count + 1
    else:
        path, rank = _hang(left, right)
        run = (*path, rank, actor, first)
        low = 0
    stride = step or 1
    return [(*run, low + stride * at, first + at, 0) for at in range(count)]


def _hang(left: Place, right: Place) -> tuple[Place, int]:
    """Return the shallowest path and the rank for a new run between two neighbours."""
    if not left or not right:
        return (), left[0] + SPACE if left else right[0] - SPACE if right else 0
    at = 0
    while left[at : at + LEVEL] == right[at : at + LEVEL]:
        at += LEVEL
    if left[at : at + _KEY] != right[at : at + _KEY]:
        gap = right[at] - left[at]
        if gap >= 2:
            return left[:at], left[at] + gap // 2
        return _after(left, at)
    if left[at + _KEY : at + _SIDE] != right[at + _KEY : at + _SIDE]:
        return _after(left, at)
    if left[at + _SIDE] < 0:
        return left[: at + LEVEL], left[at + LEVEL] + SPACE
    return right[: at + LEVEL], right[at + LEVEL] - SPACE


def _after(left: Place, at: int) -> tuple[Place, int]:
    """Return a path and rank after all runs that follow the item of `left` at offset `at`."""
    if left[at + _SIDE] > 0:
        return left[: at + LEVEL], left[at + LEVEL] + SPACE
    return (*left[: at + _SIDE], 1), 0
