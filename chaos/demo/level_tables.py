"""Formats the record of the consistency level scenario as tables that compare the two sides."""

from collections.abc import Callable

from quorate.chaos.demo.level_checker import Record, find
from quorate.chaos.demo.view import Row

Table = tuple[Row, list[Row]]
"""The header and the rows."""
SIDES = ("majority", "minority")
VALUE_CHARACTERS_MAX = 40


def tables(record: Record) -> list[Table]:
    """Return the writes, the reads, the values after healing, and the diverged keys."""
    sides = [
        f"{side} ({', '.join(host for host, at in record['sides'].items() if at == side)})"
        for side in SIDES
    ]
    heal = record["heal"]
    after = {
        "local": heal["local"],
        "likes (crdt)": heal["likes"],
        "linearizable": heal["linearizable"],
        "linearizable, after promote()": record["promoted"]["linearizable"],
    }
    return [
        (("write during partition", *sides), by_level(record["writes"], wrote)),
        (("read during partition", *sides), by_level(record["reads"], read)),
        (
            ("read after healing", *heal["local"]),
            [(title, *map(str, by_host.values())) for title, by_host in after.items()],
        ),
        (("diverged key", "reported by", "resolved by", "winner", "losers"), diverged(heal)),
    ]


def by_level(calls: list[Record], cell: Callable[[Record], str]) -> list[Row]:
    """Return one row for each level, with one cell for each side."""
    levels = dict.fromkeys(call["level"] for call in calls)
    return [(level, *(cell(find(calls, level, side)) for side in SIDES)) for level in levels]


def wrote(row: Record) -> str:
    """Format the result of a write as a table cell."""
    took = f"{row['took_ms']:.0f} ms"
    if not row["ok"]:
        return f"{row['error']} after {took}: {row['outcome']}"
    where = f"on {', '.join(row['replicas'])}"
    if row["term"] is not None:
        return f"{row['achieved']}, term {row['term']} index {row['index']}, {where}, {took}"
    return f"{row['achieved']}, {'durable' if row['durable'] else 'in memory'} {where}, {took}"


def read(row: Record) -> str:
    """Format the result of a read as a table cell."""
    return repr(row["value"]) if row["ok"] else f"{row['error']} after {row['took_ms']:.0f} ms"


def diverged(heal: Record) -> list[Row]:
    """List the diverged keys in the reports, each with the hosts that reported it."""
    seen: dict[tuple[str, ...], list[str]] = {}
    for host, report in heal["reports"].items():
        for found in report["diverged"]:
            winner = found["winner"]
            row = (
                f"{found['store']}/{found['key']}",
                f"{found['resolver']}, {found['reason']}",
                "all are merged" if winner is None else version(winner),
                "; ".join(version(loser) for loser in found["losers"]) or "nothing",
            )
            seen.setdefault(row, []).append(host)
    return [(key, ", ".join(hosts), *rest) for (key, *rest), hosts in seen.items()]


def version(found: Record) -> str:
    return f"{str(found['value'])[:VALUE_CHARACTERS_MAX]!r} by {found['host']}"
