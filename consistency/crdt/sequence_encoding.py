"""The wire format of a sequence, in which each run's path is written once.

Items are written in sequence order, so equal sequences give equal bytes. The decoder treats its
input as untrusted: it checks every index, order, depth and dot, and `PATH_LEVELS_TOTAL_MAX` bounds
its work.

    body  = [actors that are not in the context, runs, groups]
    run   = [0, rank, actor, run]  or  [parent run + 1, key, seq, side, rank, actor, run]
    group = [run, key, seq, item, step of key, step of seq, item, ...]   adjacent items of a run
    item  = value                  or  [actor, seq, stamp, value, ...]   if it was `set`

A rank or key that is a multiple of 2**32 is written as twice the factor, and any other as 2 * n +
1. A key step of 2**32 is written as 0, and the rare step of 0 as 2**32.
"""

from collections.abc import Iterator, Mapping
from itertools import batched
from typing import Any, Final

from quorate.consistency.crdt.limits import PATH_LEVELS_MAX, PATH_LEVELS_TOTAL_MAX
from quorate.consistency.crdt.positions import LEVEL, SPACE, Place
from quorate.consistency.crdt.values import listed, named, natural, value_bytes, whole
from quorate.consistency.versions.context import GREATEST_ACTOR, CausalContext
from quorate.core.structures.type_guards import is_int
from quorate.core.values.codec import Malformed

Item = tuple[Place, int, bytes]
Dots = Mapping[int, Mapping[int, Item]]
_ROOT: Final = 4
_HUNG: Final = 7
_SPACED_BITS_MAX: Final = 80


def write_items(
    order: list[Place],
    cells: Mapping[Place, tuple[tuple[int, int], ...]],
    dots: Dots,
    names: Mapping[int, int],
) -> list[Any]:
    """Encode the items. `names` maps each actor of the context to its index."""
    actors = {level for place in order for level in place[1::LEVEL]}
    others = sorted(actors - names.keys())
    index = {**names, **{actor: at for at, actor in enumerate(others, len(names))}}
    runs: list[list[Any]] = []
    known: dict[Place, int] = {}
    groups: list[list[Any]] = []
    before: Place = ()
    for place in order:
        run = place[:-3]
        key = place[-3]
        seq = place[-2]
        if before and before[:-3] == run:
            step = key - before[-3]
            group = groups[-1]
            group += (0 if step == SPACE else step or SPACE, seq - before[-2])
        else:
            group: list[Any] = [_run_number(run, runs, known, index), _spaced(key), seq]
            groups.append(group)
        cell = cells[place]
        owner, (actor, dot) = place[-5], cell[0]
        if len(cell) == 1 and actor == owner and dot == seq and not dots[actor][dot][1]:
            group.append(dots[actor][dot][2])
        else:
            group.append([part for a, s in sorted(cell) for part in (index[a], s, *dots[a][s][1:])])
        before = place
    return [others, runs, groups]


def rename_actors(body: list[Any], actors: list[int]) -> None:
    """Replace each index of `actors` in an encoded body with the actor itself."""
    _, runs, groups = body
    for run in runs:
        if run[-2] < len(actors):
            run[-2] = actors[run[-2]]
    for cell in (item for group in groups for item in group[3::3] if type(item) is not bytes):
        cell[::4] = [actors[index] for index in cell[::4]]


def _run_number(
    run: Place, runs: list[list[Any]], known: dict[Place, int], index: Mapping[int, int]
) -> int:
    """Return the number of a run, first adding it and its ancestors to `runs` if new."""
    for end in range(3, len(run) + 1, LEVEL):
        path = run[:end]
        if path not in known:
            rank, actor, first = path[-3:]
            itself = [_spaced(rank), index[actor], first]
            if end == 3:
                runs.append([0, *itself])
            else:
                key, seq, side = path[-6:-3]
                runs.append([known[path[:-6]] + 1, _spaced(key), seq, side, *itself])
            known[path] = len(runs) - 1
    return known[run]


def _spaced(number: int) -> int:
    return number // SPACE * 2 if number % SPACE == 0 else number * 2 + 1


# --- reading --------------------------------------------------------------------------------------


def read_items(
    body: list[Any], actors: list[int], context: CausalContext
) -> Iterator[tuple[int, int, Item]]:
    """(actor, seq, item) of every dot, in the order of the sequence. Raises Malformed."""
    others, runs, groups = listed(body, "a sequence", 3)
    everybody = actors + _other_actors(others, actors)
    paths = _read_runs(listed(runs, "the runs of a sequence"), everybody)
    _check_total(listed(groups, "the groups of a sequence"), paths)
    before: Place = ()
    found: set[tuple[int, int]] = set()
    for group in groups:
        for place, item in _read_group(group, paths):
            if place <= before:
                raise Malformed("the items of a sequence are out of order")
            before = place
            for actor, seq, stamp, value in _read_cell(item, place, actors):
                if not context.contains(actor, seq) or (actor, seq) in found:
                    raise Malformed(
                        "an item's dot is outside the causal context, or is a duplicate"
                    )
                found.add((actor, seq))
                yield actor, seq, (place, stamp, value)


def _other_actors(wire: Any, actors: list[int]) -> list[int]:
    others = listed(wire, "the other actors of a sequence")
    for at, actor in enumerate(others):
        if not is_int(actor, 1, GREATEST_ACTOR):
            raise Malformed("an actor must be an int of 1 .. 2**53")
        if at and actor <= others[at - 1]:
            raise Malformed("the other actors of a sequence must be ascending")
    if not set(others).isdisjoint(actors):
        raise Malformed("the other actors of a sequence are in the context")
    return others


def _read_runs(runs: list[Any], actors: list[int]) -> list[Place]:
    paths: list[Place] = []
    levels = 0
    for wire in runs:
        run = listed(wire, "a run")
        if len(run) not in (_ROOT, _HUNG):
            raise Malformed("a run must have 4 or 7 items")
        path: Place = ()
        parent = natural(run[0], "the parent of a run")
        if len(run) == _HUNG:
            if not 0 < parent <= len(paths) or run[3] not in (-1, 1) or type(run[3]) is not int:
                raise Malformed("a run's parent does not precede it, or its side is invalid")
            path = (*paths[parent - 1], _unspaced(run[1]), natural(run[2], "a seq", 1), run[3])
        elif parent:
            raise Malformed("a run of 4 items must not have a parent")
        path = (*path, _unspaced(run[-3]), named(run[-2], actors), natural(run[-1], "a seq", 1))
        levels += len(path)
        if len(path) > PATH_LEVELS_MAX * LEVEL or levels > PATH_LEVELS_TOTAL_MAX * LEVEL:
            raise Malformed("the runs of a sequence nest too deep")
        paths.append(path)
    return paths


def _check_total(groups: list[Any], paths: list[Place]) -> None:
    """Check each group's run and the total depth, before any place is allocated."""
    total = 0
    for wire in groups:
        group = listed(wire, "a group of a sequence")
        if len(group) < 4 or (len(group) - 1) % 3:
            raise Malformed("a group of a sequence must be a run followed by triples")
        number = natural(group[0], "the number of a run")
        if number >= len(paths):
            raise Malformed("a group refers to a run that does not exist")
        total += (len(paths[number]) + 3) * (len(group) // 3)
    if total > PATH_LEVELS_TOTAL_MAX * LEVEL:
        raise Malformed("the items of a sequence nest too deep in total")


def _read_group(group: list[Any], paths: list[Place]) -> Iterator[tuple[Place, Any]]:
    number: int = group[0]
    path = paths[number]
    key = 0
    seq = 0
    for at, (step, seq_step, item) in enumerate(batched(group[1:], 3, strict=True)):
        if not at:
            key = _unspaced(step)
        else:
            step = whole(step, "the step of a key", _SPACED_BITS_MAX)
            key += SPACE if step == 0 else 0 if step == SPACE else step
        seq += whole(seq_step, "the step of a seq", 64)
        # After a merge, any item may start a group or follow any other, and must still decode.
        whole(key, "the key of an item", _SPACED_BITS_MAX - 2)
        yield (*path, key, natural(seq, "the seq of an item", 1), 0), item


def _read_cell(item: Any, place: Place, actors: list[int]) -> Iterator[tuple[int, int, int, bytes]]:
    if type(item) is bytes:
        yield place[-5], place[-2], 0, value_bytes(item, "an item")
        return
    parts = listed(item, "the dots of an item")
    if not parts or len(parts) % 4:
        raise Malformed("the dots of an item must be groups of four numbers")
    for name, seq, stamp, value in batched(parts, 4, strict=True):
        seq = natural(seq, "a seq", 1)
        stamp = natural(stamp, "a stamp")
        yield named(name, actors), seq, stamp, value_bytes(value, "an item")


def _unspaced(wire: Any) -> int:
    number = whole(wire, "a rank or key", _SPACED_BITS_MAX)
    return number // 2 if number % 2 else number // 2 * SPACE
