"""Generates the manual's benchmark tables from a result file.

    python -m quorate.bench.report.page bench/results/full.json [--write docs/benchmarks.md]

A test checks that the manual matches the result file.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from quorate.bench import results_file
from quorate.bench.report.blocks import Block, Prose, Row, Table, as_markdown
from quorate.bench.report.columns import label, number, small, whole
from quorate.bench.report.document import was_busy
from quorate.bench.report.lookup import OURS, Results, at, find, matching
from quorate.bench.report.sections import Systems, delivery_table, steps_table
from quorate.bench.report.targets import verdicts

GROUP_SYSTEMS = (
    ("quorate", "quorate"),
    ("etcd", "etcd {version}, Go client"),
    ("etcd-python", "etcd, Python client"),
    ("redis-wait", "Redis {version}, `WAIT 1` (in memory on one replica)"),
    ("pysyncobj", "PySyncObj, no fsync"),
    ("pysyncobj-unbatched", "PySyncObj, unbatched"),
)
"""(system, column heading)."""
GROUP_LOADS = (
    ("single-client write on the leader, p50", "writes", 1, "leader", "p50_us"),
    ("writes, 64 in flight on the leader", "writes", 64, "leader", "ops_per_s"),
    ("writes, 1,024 in flight on the leader", "writes", 1024, "leader", "ops_per_s"),
    ("writes, 1,024 in flight across all hosts", "writes", 1024, "spread", "ops_per_s"),
    ("single-client linearizable read, p50", "reads", 1, "leader", "p50_us"),
    ("linearizable reads, 64 in flight on the leader", "reads", 64, "leader", "ops_per_s"),
    ("linearizable reads, 1,024 in flight across all hosts", "reads", 1024, "spread", "ops_per_s"),
)
"""(label, benchmark, operations in flight, location, metric)."""
AGENT_SYSTEMS = {OURS: OURS, "casty": "casty {version}", "ray": "Ray {version}"}
AGENT_CASES = (
    ("agents_calls", "local ask, one caller", "p50_us"),
    ("agents_calls", "local ask, 200 callers, many agents", "ops_per_s"),
    ("agents_calls", "local ask, 200 callers, one agent", "ops_per_s"),
    ("agents_calls", "remote ask, one caller", "p50_us"),
    ("agents_calls", "remote ask, 200 callers on all hosts", "ops_per_s"),
    ("agents_state", "strong turns, one caller", "p50_us"),
    ("agents_state", "strong turns, 1 024 callers", "ops_per_s"),
)
"""(benchmark, case, the metric to show)."""
STORE_CASES = ("local reads", "eventual writes", "CRDT increments")
"""The cases that py-lmdb also runs. `docs/consistency.md` compares the levels with each other."""
HEADLINE_TARGETS = {
    "one client's write on the leader, p50, vs. etcd": (
        "single-client write on the leader, p50, relative to etcd"
    ),
    "one client's write elsewhere, p50, vs. etcd": (
        "single-client write on a follower, p50, relative to etcd"
    ),
    "writes, 1 024 in flight, vs. etcd": "writes, 1,024 in flight, relative to etcd",
    "durable eventual writes, stretch goal": "durable eventual writes",
    "CRDT increments, stretch goal": "CRDT increments",
    "remote ask, p50, vs. casty": "remote ask, p50, relative to casty",
    "remote asks, 200 callers, vs. casty": "remote asks, 200 callers, relative to casty",
    "restart after kill -9 in full load, 1 000 000 keys": (
        "restart after kill -9 under full load, 1,000,000 keys"
    ),
    "restart that applies a whole log of 1 000 000 entries": (
        "restart that replays 1,000,000 log entries"
    ),
    "idle host, CPU": "CPU use of an idle host",
}
"""Maps the name of a target to its label in `bench/README.md`."""


def _time(us: float) -> str:
    return f"{small(us)} us" if us < 1000 else f"{small(us / 1000)} ms"


def _metric(field: str) -> Callable[[Row], str]:
    return lambda row: _time(row[field]) if field.endswith("_us") else f"{number(row[field])}/s"


def version_of(systems: Systems, name: str) -> str:
    """Return the measured version of a system, or "" if the run did not include the system."""
    return re.split("[, ]", str(at(systems.get(name), "configuration.version") or ""))[0]


def _by_system(
    corner: str,
    heads: dict[str, str],
    systems: Systems,
    lines: list[tuple[str, list[Row], Callable[[Row], str]]],
) -> Table:
    """Return a table with a column for each system in `heads` that has measurements.

    Each of `lines` has a title, the measurements of all systems, and the format of a cell.
    """
    names = [name for name in heads if any(find(rows, system=name) for _, rows, _ in lines)]
    return Table(
        [corner, *(heads[name].format(version=version_of(systems, name)) for name in names)],
        [
            [title, *(cell(row) if (row := find(rows, system=name)) else "-" for name in names)]
            for title, rows, cell in lines
            if rows
        ],
    )


def bullets(*items: str) -> Prose:
    """Return a Markdown list."""
    return Prose([f"- {item}" for item in items])


def _group(found: Results, systems: Systems) -> list[Block]:
    lines = [
        (title, matching(found.get(question), in_flight=in_flight, where=where), _metric(field))
        for title, question, in_flight, where, field in GROUP_LOADS
    ]
    table = _by_system("100-byte values", dict(GROUP_SYSTEMS), systems, lines)
    return [table, bullets(*_group_notes(found))]


def _group_notes(found: Results) -> list[str]:
    notes: list[str] = []
    if "failover" in found:
        ms = found["failover"]["ms"]
        notes.append(
            f"Leader failover, from `kill -9` until the next write: p50 {ms['median']:.0f} ms, "
            f"worst {ms['max']:.0f} ms ({found['failover']['kills']} kills)."
        )
    if "transfer" in found:
        ms = found["transfer"]["until_write_ms"]
        notes.append(
            f"Leadership transfer, until the next write: p50 {ms['median']:.0f} ms, worst "
            f"{ms['max']:.0f} ms."
        )
    if "catch_up" in found:
        row = found["catch_up"]
        notes.append(
            f"Catch-up of a follower that is {row['behind_bytes'] / 1e9:g} GB behind: "
            f"{row['caught_up_s']:.0f} s, with {row['elections']} elections."
        )
    if "restart" in found:
        row = found["restart"]
        notes.append(
            f"Restart after `kill -9`, with {number(row['entries'])} log entries: "
            f"{row['restart_s']:.1f} s (replaying the whole log: "
            f"{row['replay_s']:.0f} s)."
        )
    if row := find(found.get("idle"), system=OURS):
        notes.append(
            f"Idle host: {row['rss_mb_max']:.0f} MB of memory and "
            f"{row['cpu_percent_max']:.1f}% of a core."
        )
    return notes


def _stores(found: Results, _: Systems) -> list[Block]:
    rows = found["levels"]["rows"]

    def peer(row: Row) -> str:
        alone = matching(rows, beside=row["case"])
        return f"{number(alone[-1]['ops_per_s'])}/s ({alone[-1]['case']})" if alone else ""

    table = Table.of(
        (find(rows, case=case) for case in STORE_CASES),
        label("All hosts, 1,024 in flight (reads in bursts)", "{case}"),
        whole("Per second", "ops_per_s"),
        ("p50", _metric("p50_us")),
        ("p99", _metric("p99_us")),
        ("py-lmdb", peer),
        left=(0, 4),
    )
    return [table, bullets(*_store_notes(found))]


def _store_notes(found: Results) -> list[str]:
    notes: list[str] = []
    if lag := found.get("lag"):
        notes.append(
            f"Replication lag at {number(lag['acknowledged_per_s'])} eventual writes/s: "
            f"p50 {lag['lag_p50_ms']:.0f} ms, p99 {lag['lag_p99_ms']:.0f} ms from the write call."
        )
    if repair := found.get("repair"):
        notes.append(
            f"Repair of {number(repair['differing'])} out of {number(repair['keys'])} keys: "
            f"{repair['took_s']:.2f} s and {number(repair['bytes_sent'] / 1000)} kB "
            "of network traffic."
        )
    if heal := found.get("heal"):
        notes.append(
            f"Convergence after a silent network partition of {heal['cut_s']:g} s: "
            f"{heal['s']['max']:.2f} s (worst of {heal['heals']})."
        )
    return notes


def _agents(found: Results, systems: Systems) -> list[Block]:
    lines = [
        (case.replace("1 024", "1,024"), matching(found.get(question), case=case), _metric(field))
        for question, case, field in AGENT_CASES
    ]
    names = matching(found.get("agents_names"))
    kills = matching(at(found, "agents_failover.kills"))
    lines += [
        ("named agents started per second", names, _started),
        ("memory per passivated agent: fullest host, all hosts", names, _memory),
        ("name lookups per second", names, _lookups),
        ("failover after kill -9 of the host, p99", kills, _recovery),
    ]
    table = _by_system("agents, three processes", AGENT_SYSTEMS, systems, lines)
    return [table, bullets(*_agent_notes(found))]


def _started(row: Row) -> str:
    return f"{number(row['agents'] / row['started_s'])} ({number(row['agents'])} in total)"


def _memory(row: Row) -> str:
    return ", ".join(_size(row[f"passive_bytes_{which}"]) for which in ("host_max", "all"))


def _size(count: float) -> str:
    return f"{count / 1e6:.0f} MB" if count >= 1e6 else f"{count / 1024:.1f} KB"


def _lookups(row: Row) -> str:
    return number(row["look_up"]["per_s"])


def _recovery(row: Row) -> str:
    each = row["agents"] // row["kills"]
    return f"{row['back_ms']['p99'] / 1000:.2f} s ({number(each)} agents, {row['lost']} lost)"


def _agent_notes(found: Results) -> list[str]:
    notes: list[str] = []
    for row in found.get("agents_moves", ()):
        pause = row["pause_ms"]
        notes.append(
            f"Moving an agent with {row['state_bytes'] / 1e6:g} MB in "
            f"{'`self.state`' if row['where'] == 'store' else 'memory'} pauses its callers for "
            f"{pause['median']:.1f} ms (p50), {pause['p99']:.1f} ms (p99)."
        )
    if row := find(at(found, "agents_failover.drains"), system=OURS):
        each = row["agents"] // row["drains"]
        notes.append(
            f"Draining a host with {number(each)} agents under load takes "
            f"{row['seconds']['median']:.2f} s, with {row['failures']} failed calls."
        )
    notes.append(
        "quorate syncs strong state to the disks of a majority, and casty keeps it in the memory\n"
        "  of a majority. In Ray, each actor is a process, and its state is not replicated."
    )
    return notes


def _targets(found: Results, _: Systems) -> list[Block]:
    measured = {verdict.name: verdict for verdict in verdicts(found)}
    rows = [
        measured[name]._replace(name=title).cells()
        for name, title in HEADLINE_TARGETS.items()
        if name in measured
    ]
    return [Table(("Metric", "Target", "Measured", "Result"), rows, left=(0, 3))]


PARTS: dict[str, tuple[str, str, Callable[[Results, Systems], list[Block]]]] = {
    "GROUP": ("The Raft group", "writes", _group),
    "STORES": ("Stores", "levels", _stores),
    "AGENTS": ("Agents", "agents_calls", _agents),
    "DELIVERY": (
        "Delivery",
        "agents_delivery",
        lambda found, _: [delivery_table(found["agents_delivery"])],
    ),
    "STEPS": ("Steps of runs", "agents_runs", lambda found, _: [steps_table(found["agents_runs"])]),
    "TARGETS": ("Targets", "restart", _targets),
}
"""Maps a part's name to its title, the benchmark it needs and the function that builds it."""


def _caption(title: str, result: dict[str, Any], path: str) -> Prose:
    machine, busy = result["machine"], ""
    if was_busy(machine):
        load = f"{machine['load_average']:.1f} to {result['load_average_after']:.1f}"
        busy = f"; the machine was busy with other work, load {load}"
    first = f"{title}, three processes on {machine['cores']} cores (`{path}`, produced by"
    return Prose([first, f"`{result['command']}`{busy}):"])


def placed(page: str, part: str, name: str = "STORES") -> str:
    """The page with the part of this name replaced. Raises `ValueError` if it has none."""
    begin, end = rf"(<!-- {name}: begin[^>]*-->\n)", rf"(\n<!-- {name}: end -->)"
    mark = re.compile(f"{begin}.*?{end}", re.DOTALL)
    if mark.search(page) is None:
        raise ValueError(f"the page has no part {name}")
    return mark.sub(lambda found: found.group(1) + part.rstrip() + found.group(2), page)


def parts(result: dict[str, Any], path: str) -> dict[str, str]:
    """Return the Markdown of every part for which the result at `path` has data, by name."""
    found, systems = result["results"], result["systems"]
    return {
        name: as_markdown([_caption(title, result, path), *blocks(found, systems)])
        for name, (title, question, blocks) in PARTS.items()
        if question in found
    }


def main() -> None:
    parser = argparse.ArgumentParser("python -m quorate.bench.report.page")
    parser.add_argument("result", type=Path)
    parser.add_argument("--write", type=Path, metavar="PAGE", help="update the tables in this page")
    options = parser.parse_args()
    made = parts(results_file.read(options.result), options.result.as_posix())
    if options.write is None:
        print(*made.values(), sep="\n")
        return
    page = options.write.read_text(encoding="utf-8")
    present = [name for name in made if f"<!-- {name}: begin" in page]
    if not present:
        parser.error(f"{options.write} has no markers for the parts {', '.join(made)}")
    for name in present:
        page = placed(page, made[name], name)
    options.write.write_text(page, encoding="utf-8")


if __name__ == "__main__":
    main()
