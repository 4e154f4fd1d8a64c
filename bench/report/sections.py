"""Turns the results of each benchmark into a section of the report. No I/O."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from quorate.bench.cases.agents_delivery import OPS
from quorate.bench.cases.agents_runs import MANY, ONE, WRITE
from quorate.bench.cases.topics import IN_FLIGHT
from quorate.bench.report import adapter_tables, tradeoffs
from quorate.bench.report.blocks import Block, Column, Heading, Lines, Row, Table
from quorate.bench.report.columns import (
    CPU,
    ERRORS,
    LATENCY_MS,
    LATENCY_US,
    RATE,
    SPREAD,
    SYSTEM,
    figure,
    label,
    nonzero,
    number,
    percent,
    small,
    whole,
)
from quorate.bench.report.headline import (
    operations_blocks,
    realistic_blocks,
    scaling_tables,
    waiting_blocks,
)
from quorate.bench.report.lookup import (
    OURS,
    Results,
    divided,
    find,
    matching,
    metric,
    relative_cost,
)
from quorate.bench.report.summary_stats import spread_percent

Systems = dict[str, Any]
"""The description of each system in a run, by name."""
Blocks = Iterator[Block]


def sections(found: Results, systems: Systems) -> list[Block]:
    """Return the sections for the benchmarks that were run.

    Args:
        found: The results of the run, by benchmark name.
        systems: The description of each system, by name.
    """

    def section(question: str, title: str, blocks: Callable[[Any], Iterable[Block]]) -> list[Block]:
        if not (result := found.get(question)):
            return []
        skipped = [_note(f"skipped: {result['missing']}")] if "missing" in result else []
        return [Heading(title), *(skipped or blocks(result))]

    def sentences(**formats: Callable[[Row], str]) -> Lines:
        return Lines([line(found[name]) for name, line in formats.items() if name in found])

    calls = [
        *section("agents_calls", "Asks", _calls),
        *section("agents_state", "Turns that write state", _calls),
    ]
    failover = found.get("agents_failover", {})
    return [
        *section("headline", "Main operations", operations_blocks),
        *section("realistic", "Long loads, slow disks and real values", realistic_blocks),
        *section("waiting", "The cost of waiting", waiting_blocks),
        *section("scaling", "Cost per operation by number of simulated hosts", scaling_tables),
        *section("writes", "Writes of 100 bytes", lambda rows: _loads(rows, systems)),
        *section("reads", "Linearizable reads", lambda rows: _loads(rows, systems)),
        *section("idle", "Idle host, the worst of three", _idle),
        sentences(failover=_failover, transfer=_transfer, restart=_restart, catch_up=_catch_up),
        *section("tradeoffs", "What each level costs", tradeoffs.blocks),
        *section("levels", "Levels of consistency", _levels),
        sentences(lag=_lag, repair=_repair, heal=_heal),
        *section("delays", "Delays between the hosts", _delays),
        *section("partition", "Network partition that isolates one host of three", _partition),
        *section("staleness", "Staleness of reads", _staleness),
        *section("paced", "Calls at a fixed rate", _paced),
        *section("overload", "Overload", overload_blocks),
        *section("bytes", "Bytes on disk and network", _bytes),
        *section("topics", "Topics and queues", lambda rows: [topics_table(rows)]),
        *calls,
        Lines(CALLS_NOTE if calls else ()),
        *section("agents_delivery", "What delivery costs", _delivery),
        *section("agents_runs", "Steps of runs", _steps),
        *section("langgraph", "LangGraph", adapter_tables.langgraph_blocks),
        *section("celery", "Celery", adapter_tables.celery_blocks),
        *section("agents_names", "Named agents", _names),
        Lines([*map(_move, found.get("agents_moves", ()))]),
        Lines([*map(_kill, failover.get("kills", ())), *map(_drain, failover.get("drains", ()))]),
        *_not_comparable(found, systems),
        *_growth(found.get("growth", {})),
        *section("sizes", "Sizes of values", _sizes),
        *section("clients", "External clients", lambda rows: _clients(rows, systems)),
    ]


def _note(*lines: str) -> Lines:
    return Lines(lines)


def _grouped(rows: list[Row], *fields: str) -> list[list[Row]]:
    """Group the rows by the values of `fields`, in order of first appearance."""
    groups: dict[tuple[Any, ...], list[Row]] = {}
    for row in rows:
        groups.setdefault(tuple(row[field] for field in fields), []).append(row)
    return list(groups.values())


def _versus_peer(rows: list[Row], *same: str) -> list[Column]:
    """Return the columns that divide quorate's figures by a peer's, in rows with `same` fields."""

    def ratio(row: Row, field: str) -> str:
        ours = find(rows, system=OURS, **{key: row[key] for key in same})
        if not ours or ours is row or not row[field]:
            return ""
        value = ours[field] / row[field]
        return number(value, 2) if value < 10 or math.isnan(value) else f"{value:.0f}"

    return [
        ("quorate/peer rate", lambda row: ratio(row, "ops_per_s")),
        ("quorate/peer p50", lambda row: ratio(row, "p50_us")),
    ]


def _marked_system(systems: Systems) -> Column:
    """Return a column that names the system, and its weaker guarantee if it has one."""

    def cell(row: Row) -> str:
        system = systems.get(row["system"], {})
        synced = system.get("synced", True)
        mark = system.get("marks", {}).get(row["op"], "") if synced else "unsynced"
        return row["system"] + (f" ({mark})" if mark else "")

    return "system", cell


# --- the Raft group -------------------------------------------------------------------------------


def _loads(rows: list[Row], systems: Systems) -> Blocks:
    yield Table.of(
        (row for group in _grouped(rows, "in_flight", "where") for row in group),
        label("load", "{in_flight:>5} in flight, {where}"),
        _marked_system(systems),
        RATE,
        SPREAD,
        *LATENCY_MS,
        *_versus_peer(rows, "in_flight", "where"),
        ERRORS,
    )


def _idle(rows: list[Row]) -> Blocks:
    yield Table.of(
        rows,
        SYSTEM,
        ("CPU %", lambda row: number(row["cpu_percent_max"], 2)),
        whole("resident MB", "rss_mb_max"),
        whole("anonymous MB", "anonymous_mb_max"),
    )


def _times(ms: Row) -> str:
    return f"p50 {ms['median']:.0f} ms, p99 {ms['p99']:.0f} ms, worst {ms['max']:.0f} ms"


def _failover(row: Row) -> str:
    return f"Failover after kill -9, {row['kills']} times: {_times(row['ms'])}"


def _transfer(row: Row) -> str:
    return (
        f"Leadership transfer, {row['transfers']} times: until the next write "
        f"{_times(row['until_write_ms'])}; the call {_times(row['call_ms'])}"
    )


def _restart(row: Row) -> str:
    times = ", ".join(
        f"{metric(row, field):.2f} s {when}"
        for field, when in (
            ("replay_s", "for a full replay"),
            ("restart_s", "after a later kill -9"),
            ("loaded_s", "after kill -9 under full load with as many keys"),
        )
        if not math.isnan(metric(row, field))
    )
    return f"Restart with {row['entries']:,} entries: {times}"


def _catch_up(row: Row) -> str:
    return (
        f"Follower {row['behind_bytes'] / 1e6:,.0f} MB behind: caught up in "
        f"{row['caught_up_s']:.1f} s with {row['elections']} elections; one client's writes "
        f"meanwhile p50 {row['meanwhile_p50_us'] / 1000:.2f} ms, "
        f"slowest {row['meanwhile_max_us'] / 1000:.0f} ms"
    )


# --- stores ---------------------------------------------------------------------------------------


def _levels(levels: Row) -> Blocks:
    rows: list[Row] = []
    for row in matching(levels["rows"], beside=None):
        alone = matching(levels["rows"], beside=row["case"])
        rows += [row, *({**one, "case": f"    py-lmdb alone: {one['case']}"} for one in alone)]
    catch_up = figure("catch-up s", "behind_s")
    yield Table.of(rows, label("case", "{case}"), RATE, SPREAD, *LATENCY_US, CPU, catch_up, ERRORS)
    yield _note(
        "per s: total over all hosts, as the median of the repetitions. Local reads come from the",
        "host's memory, in bursts of 64. Writes are acknowledged once on the called host's disk",
        "(strong: on a majority). catch-up: time for the other hosts to catch up after the load.",
        "CPU us: CPU time over all hosts, including replication and the load generator.",
        "py-lmdb: the same number of processes, without an event loop or replication.",
        f"load generator of the reads alone: {levels['generator_ns']:.0f} ns for each call",
    )


def _lag(lag: Row) -> str:
    return (
        f"Lag at {lag['per_s']:,} eventual writes/s from all hosts "
        f"({lag['acknowledged_per_s']:,.0f}/s acknowledged): another host sees an update after "
        f"p50 {lag['lag_p50_ms']:.1f} ms, p99 {lag['lag_p99_ms']:.1f} ms from the call; "
        f"acknowledged p50 {lag['write_p50_ms']:.1f} ms, p99 {lag['write_p99_ms']:.1f} ms"
    )


def _repair(repair: Row) -> str:
    return (
        f"Repair of {repair['differing']:,} of {repair['keys']:,} keys between two hosts: "
        f"{repair['took_s']:.2f} s, {repair['bytes_sent'] / 1e3:,.0f} kB sent by both together"
    )


def _heal(heal: Row) -> str:
    times = heal["s"]
    return (
        f"Heal after a partition of {heal['cut_s']:g} s with {heal['writes']:,} writes on both "
        f"sides, {heal['heals']} times: all hosts converged after p50 {times['median']:.2f} s, "
        f"worst {times['max']:.2f} s"
    )


# --- single calls under delays, partitions and fixed rates ----------------------------------------


def _delays(delays: Row) -> Blocks:
    rows: list[Row] = [{**row, "load": _delayed_load(row)} for row in delays["rows"]]
    delays_ms = list(dict.fromkeys(row["one_way_ms"] for row in rows))
    latencies: list[list[str]] = []
    rates: list[list[str]] = []
    for group in _grouped(rows, "load"):
        load, each = group[0]["load"], [find(group, one_way_ms=ms) for ms in delays_ms]
        if group[0]["in_flight"] == 1:
            latencies.append([load, *(small(metric(row, "p50_us") / 1000) for row in each)])
            continue
        rates.append([load, *(number(metric(row, "ops_per_s")) for row in each)])
        behind = [metric(row, "behind_s") for row in each]
        if not all(map(math.isnan, behind)):
            rates.append(["    catch-up after the load, s", *map(small, behind)])
    yield Table(["p50 ms, by one-way delay in ms", *map(str, delays_ms)], latencies)
    yield Table(["per s, by one-way delay in ms", *map(str, delays_ms)], rates)
    yield _note(
        "Toxiproxy adds the one-way delay to every link, so a round trip takes twice as long.",
        "Latencies are for one client. elsewhere: on a follower. 0 ms also goes through the",
        "proxies.",
        *(
            f"{row['load']}, {row['one_way_ms']} ms: {row['error']}"
            for row in rows
            if row["errors"]
        ),
    )


def _delayed_load(row: Row) -> str:
    if row["in_flight"] == 1:
        return f"{row['call']}, {row['where']}"
    return f"{row['call']}, {row['in_flight']:,} in flight over all hosts"


def _partition(partition: Row) -> Blocks:
    def errors(row: Row) -> str:
        return ", ".join(
            f"{one['kind']} {one['count']} ({small(one['p50_ms'])}/{small(one['max_ms'])} ms)"
            for one in row["errors"]
        )

    yield _note(
        f"{partition['cuts']} partitions of {partition['cut_s']:g} s, "
        f"deadlines of {partition['deadline_s']:g} s"
    )
    yield Table.of(
        partition["rows"],
        label("call", "{cut} isolated, {side}: {call}"),
        whole("calls", "calls"),
        percent("answered", "answered_percent", 1),
        figure("p50 ms", "p50_ms"),
        figure("p99 ms", "p99_ms"),
        figure("longest ms", "max_ms"),
        ("errors", errors),
    )
    yield _note(
        "Calls begin when the partition does, each with a deadline. errors: type, count, and the",
        "p50 and maximum time until it was raised. "
        f"The bound of bounded reads is {partition['bound_ms']} ms.",
    )


def _staleness(staleness: Row) -> Blocks:
    yield Table.of(
        staleness["rows"],
        label("consistency levels", "{written} writes, {read} reads"),
        whole("writes/s", "written_per_s"),
        whole("reads", "reads"),
        figure("age p50 ms", "age_p50_ms"),
        figure("p99", "age_p99_ms"),
        percent("stale", "stale_percent", 1),
        figure("stale p50 ms", "stale_p50_ms"),
        figure("p99", "stale_p99_ms"),
        figure("max", "stale_max_ms"),
        whole("versions p50", "versions_p50"),
        whole("p99", "versions_p99"),
        whole("max", "versions_max"),
        ("refused", lambda row: ", ".join(f"{kind} {n}" for kind, n in row["refused"].items())),
    )
    yield _note(
        "age: time from the write call until the read. stale: a newer version was acknowledged",
        "before the read began; the columns give the time and the versions missed. "
        f"Bounded: {staleness['bound_ms']} ms.",
    )


def _paced(paced: Row) -> Blocks:
    yield Table.of(
        paced["rows"],
        label("calls", "{call}, {percent} % of closed-loop rate"),
        whole("due per s", "wanted_per_s"),
        whole("done per s", "ops_per_s"),
        figure("p50 ms", "p50_us", 1000),
        figure("p99", "p99_us", 1000),
        figure("p99.9", "p99_9_us", 1000),
        figure("max", "max_us", 1000),
        nonzero("missed", "missed"),
        nonzero("late", "late"),
        ERRORS,
    )
    yield _note(
        "All hosts make calls, and latency counts from each call's due time. missed: due but never",
        "started. late: completed after the window ended.",
    )


def overload_blocks(overload: Row) -> Blocks:
    """Format the result of the `overload` benchmark.

    Args:
        overload: The result.

    Yields:
        The table, or the reason why the benchmark was skipped.
    """
    yield Table.of(
        overload["rows"],
        label("Load", "{operation}, {factor:g} times"),
        whole("Capacity/s", "capacity_per_s"),
        whole("Offered/s", "offered_per_s"),
        whole("Goodput (% of capacity)", "goodput_percent"),
        figure("p99 (ms)", "p99_us", 1000),
        ("Failures", lambda row: number(sum(row["failures"].values()))),
        whole("Overloaded (% of failures)", "overloaded_percent"),
    )


def _bytes(found: Row) -> Blocks:
    loads = [
        {**row, "load": f"{row['call']}, {row['in_flight']:,} in flight"} for row in found["rows"]
    ]
    yield Table.of(
        [*loads, {**found["idle_per_s"], "load": "idle, per second"}],
        label("operation", "{load}"),
        whole("disk", "disk_written_bytes"),
        whole("folder", "folder_bytes"),
        whole("network", "network_bytes"),
    )
    yield _note(
        "Bytes per operation over all three hosts, with 100-byte values and including heartbeats.",
        "disk: bytes written by the processes. folder: growth of the data folders.",
    )


# --- topics and agents ----------------------------------------------------------------------------

CALLS_NOTE = (
    "quorate/peer: quorate's rate or p50 divided by that system's. CPU us: CPU time per",
    "operation over all hosts, including the load generator. strong: synced to disk by a majority",
    "in quorate, held in memory by a majority in casty. stored: casty with its SQLite store.",
)


def topics_table(rows: list[Row]) -> Table:
    """Return the throughput of topics, queues and Redis streams, with each row's durability."""

    def synced(row: Row) -> str:
        strong = row["system"] == OURS and row["case"].endswith(("strong", "job"))
        return "a majority" if strong else "one host"

    pairs = zip(rows[::2], rows[1::2], strict=False)
    return Table.of(
        ({**one, "many": many} for one, many in pairs),
        label("Operation (100 bytes)", "{system}: {case}"),
        ("Synced to disk on", synced),
        figure("p50, one caller (us)", "p50_us"),
        (f"Ops/s, {IN_FLIGHT[1]} callers", lambda row: number(row["many"]["ops_per_s"])),
        ("Errors", lambda row: str(row["errors"] + row["many"]["errors"])),
        left=(0, 1),
    )


def _calls(rows: list[Row]) -> Blocks:
    case, versus = label("case", "{case}"), _versus_peer(rows, "case")
    yield Table.of(rows, case, SYSTEM, RATE, SPREAD, *LATENCY_US, CPU, *versus, ERRORS)


def _operation(rows: list[Row], system: str, what: str, many: str) -> Row:
    """Combine an operation's latency for one caller with its other figures for `many` callers."""
    one = find(rows, system=system, case=f"{what}, {ONE}")
    loaded = find(rows, system=system, case=f"{what}, {many}")
    return {**loaded, "system": system, "what": what, "p50_us": metric(one, "p50_us")}


def _delivery(rows: list[Row]) -> Blocks:
    """Yield the cost of each delivery guarantee, relative to a strong turn and to at_most_once."""
    operations = {what: _operation(rows, OURS, what, "200 callers") for what in OPS}

    def versus(name: str, field: str) -> list[Column]:
        def ratio(row: Row, base: str) -> str:
            return number(divided(metric(row, field), metric(operations[base], field)), 2)

        def plain(row: Row) -> str:
            return ratio(row, "ask" if row["what"].startswith("ask") else "tell, at_most_once")

        return [
            (f"{name} vs. strong turn", lambda row: ratio(row, "strong turn")),
            (f"{name} vs. at_most_once", plain),
        ]

    yield Table.of(
        operations.values(),
        label("Message", "{what}"),
        figure("p50, one caller (us)", "p50_us"),
        *versus("p50", "p50_us"),
        whole("Messages/s, 200 callers", "ops_per_s"),
        figure("CPU per message (us)", "cpu_us_per_op"),
        *versus("CPU", "cpu_us_per_op"),
    )
    yield _note(
        "A tell is timed from the call to the sending agent until the recipient has the message.",
        "An ask is timed until its answer. For an ask, the at_most_once baseline is a plain ask.",
    )


def _steps(rows: list[Row]) -> Blocks:
    """Yield the cost of a durable step in quorate and DBOS, relative to a strong write."""
    names = dict.fromkeys((row["system"], row["case"].split(", ")[0]) for row in rows)
    operations = [_operation(rows, system, what, MANY) for system, what in names]
    write = _operation(rows, OURS, WRITE, MANY)
    yield Table.of(
        sorted(operations, key=lambda row: row["system"] != OURS),
        label("Operation (100 bytes)", "{system}: {what}"),
        figure(f"p50, {ONE} (ms)", "p50_us", 1000),
        figure(f"p50 vs. {WRITE}", "p50_us", write["p50_us"]),
        whole(f"Ops/s, {MANY}", "ops_per_s"),
        ("Spread (%)", lambda row: number(spread_percent(row.get("ops_per_s_each", ())))),
        figure("CPU per op (us)", "cpu_us_per_op"),
        figure(f"CPU vs. {WRITE}", "cpu_us_per_op", metric(write, "cpu_us_per_op")),
    )
    yield _note(
        "A step's time is one twentieth of a 20-step run, including the run's start and end."
    )


def _names(rows: list[Row]) -> Blocks:
    yield Table.of(
        rows,
        SYSTEM,
        whole("agents", "agents"),
        figure("start all, s", "started_s"),
        ("per s", lambda row: number(row["agents"] / row["started_s"])),
        figure("ask each once, s", "answered_s"),
        whole("bytes/host, active", "started_bytes_host_max"),
        whole("bytes/host, passivated", "passive_bytes_host_max"),
        whole("total bytes, passivated", "passive_bytes_all"),
        whole("lookups/s", "look_up.per_s"),
        nonzero("still active", "still_active"),
    )
    yield _note(
        "bytes/host: memory growth of the fullest host, divided by all agents (every host knows",
        "all names). total bytes: the same for the three hosts together.",
    )


def _move(row: Row) -> str:
    pause, call = row["pause_ms"], row["call_ms"]
    return (
        f"{row['system']}: {row['moves']} moves of an agent with {row['state_bytes'] / 1e6:g} MB "
        f"in {row['where']}: its caller waits p50 {pause['median']:.1f} ms, p99 "
        f"{pause['p99']:.1f} ms; the call p50 {call['median']:.1f} ms; "
        f"{row['failures']} failed asks"
    )


def _kill(row: Row) -> str:
    back = row["back_ms"]
    return (
        f"{row['system']}: kill -9 of a host, {row['kills']} times, "
        f"{row['agents']:,} agents in all: "
        f"each answers again after p50 {back['median'] / 1000:.2f} s, "
        f"p99 {back['p99'] / 1000:.2f} s, worst {back['max'] / 1000:.2f} s; "
        f"{row['missing']} did not, {row['lost']} lost updates, "
        f"{row['failures']:,} calls failed meanwhile"
    )


def _drain(row: Row) -> str:
    seconds = row["seconds"]
    return (
        f"{row['system']}: {row['drains']} drains, {row['agents']:,} agents in all: "
        f"{seconds['median']:.2f} s each, worst {seconds['max']:.2f} s; {row['failures']} calls "
        f"failed, {row['lost']} lost updates, {row['stayed']} agents stayed"
    )


def _not_comparable(found: Results, systems: Systems) -> Blocks:
    lacks = [
        f"{name}, {what}: {why}"
        for name, system in systems.items()
        for what, why in system.get("lacks", {}).items()
    ]
    if lacks and any(question.startswith("agents_") for question in found):
        yield _note("Not comparable:", *lacks)


# --- growth, sizes and clients --------------------------------------------------------------------


def _growth(growth: Row) -> Blocks:
    def hosts(row: Row) -> str:
        learners = f", {row['learners']} learners" if row["learners"] else ""
        return f"{row['voters']} voters{learners}"

    spread = percent("spread", "spread_percent")
    if growth.get("hosts"):
        yield Heading("Strong writes by number of hosts")
        yield Table.of(
            growth["hosts"],
            ("hosts", hosts),
            figure("one client p50 ms", "one_p50_us", 1000),
            figure("p99 ms", "one_p99_us", 1000),
            whole("per s, 256 in flight", "ops_per_s"),
            spread,
            CPU,
            ERRORS,
        )
    if rows := growth.get("rows"):
        groups = _grouped(rows, "thing", "op")
        yield Heading("Cost per operation by number of items")
        yield Table.of(
            (row for group in groups for row in sorted(group, key=lambda row: row["items"])),
            label("operation", "{thing}: {op}"),
            whole("items", "items"),
            CPU,
            ("vs. 10,000", lambda row: small(relative_cost(rows, row))),
            RATE,
            spread,
            figure("p50 us", "p50_us"),
            whole("bytes/host", "bytes_host_max"),
            whole("anonymous", "bytes_host_max_anonymous"),
            whole("total bytes", "bytes_all"),
            whole("inserts/s", "filled_per_s"),
            ERRORS,
        )
        yield _note(
            "CPU us: CPU time per operation over all hosts, including the load generator.",
            "vs. 10,000: that cost relative to the cost at 10,000 items. Loads run on the leader",
            "with 64 in flight; lookups and local reads run in bursts. bytes/host: memory growth",
            "per item on the fullest host. anonymous: the same without mapped files. total bytes:",
            "over all hosts. Asks go to 200 local agents, and the other agents are passivated.",
            *(f"skipped: {reason}" for reason in growth["not_taken"]),
        )


def _load(row: Row) -> str:
    return f"{row['op']}, {row['in_flight']:>2} in flight" if row["in_flight"] else row["op"]


def _sizes(sizes: Row) -> Blocks:
    rows = [
        row
        for group in _grouped(sizes["rows"], "op")
        for row in sorted(group, key=lambda row: (row["in_flight"] != 1, row["value_bytes"]))
    ]
    size, volume = whole("value bytes", "value_bytes"), figure("MB/s", "mb_per_s")
    yield Table.of(rows, ("operation", _load), size, RATE, SPREAD, volume, *LATENCY_MS, ERRORS)
    skipped = ", ".join(f"{size:,}" for size in sizes["not_asked"])
    yield _note(
        "At most 64 calls or 8 MB are in flight. Local reads run in bursts. Strong writes are",
        "synced by a majority, and eventual writes by the leader alone. All reads find their",
        "value.",
        f"A value may have {sizes['limit_bytes']:,} bytes, encoded.",
        *([f"Skipped, above that limit: {skipped} bytes."] if skipped else []),
    )


def _clients(rows: list[Row], systems: Systems) -> Blocks:
    def versus_embedded(row: Row) -> str:
        base = find(rows, system="quorate, inside", op=row["op"], in_flight=row["in_flight"])
        ratio = divided(row["p50_us"], metric(base, "p50_us"))
        return "" if base is row or math.isnan(ratio) else small(ratio)

    system, versus = _marked_system(systems), ("p50 vs. embedded", versus_embedded)
    yield Table.of(rows, ("load", _load), system, RATE, SPREAD, *LATENCY_MS, versus, ERRORS)
    yield _note(
        "One external client process calls the leader, using aiohttp with keep-alive connections"
        " (redis: RESP, etcd: its Go client)."
    )
