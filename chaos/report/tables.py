"""The text and tables of the report: verdict, invariants, replay command, faults and versions.

A run without a recorded verdict is shown as unknown.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, cast

from quorate.chaos.report import chart_data, recovery, units
from quorate.chaos.report.fault_spans import Fault
from quorate.chaos.report.markup import Markup, clip, join, tag
from quorate.chaos.report.outages import Service
from quorate.chaos.report.parts import WORDS, chip, folded, sign, table
from quorate.chaos.report.run_data import RunData
from quorate.chaos.report.timeline_layout import objects, verdicts_of
from quorate.consistency.check.model_names import MODELS

FAULT_ROWS_MAX = 80
ANOMALIES_MAX = 12
LEVEL_TILES_MAX = 16
EXPECTATIONS_MAX = 100
NOT_MEASURED = "\u2013"
CONCLUSIONS = {
    "held": "All invariants held.",
    "broken": "An invariant was violated.",
    "unknown": "The result is inconclusive.",
    "invalid": "This run proves nothing.",
}


def options_of(run: Mapping[str, Any]) -> dict[str, Any]:
    found = run.get("options")
    return cast("dict[str, Any]", found) if isinstance(found, dict) else {}


def word_of(run: Mapping[str, Any]) -> str:
    """Return the run's own verdict, or else the worst of its checkers', or else `unknown`."""
    own = run.get("verdict")
    if own in WORDS:
        return str(own)
    conclusions = {str(one.get("verdict")) for one in verdicts_of(run)}
    for word in ("invalid", "broken", "unknown", "held"):
        if word in conclusions:
            return word
    return "unknown"


def title_of(record: RunData) -> str:
    options = options_of(record.run)
    workload, nemesis = options.get("workload"), options.get("nemesis")
    own = record.run.get("title") or record.run.get("experiment")
    if not own and not workload:
        return record.name
    title = str(own or f"{workload} under {nemesis or 'no fault'}")
    title += ", in virtual time" if record.run.get("virtual") else ""
    return title + (f", with the injected bug {options['plant']}" if options.get("plant") else "")


def expectations_of(run: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return an experiment's expectations, each with a `text`, a `verdict` and a `reason`."""
    return list(objects(run.get("expectations")))


def expectation_list(record: RunData) -> Markup:
    rows = [
        (
            chip(str(one.get("verdict"))),
            clip(str(one.get("text", "")), 300),
            clip(str(one.get("reason", "")), 1200),
        )
        for one in expectations_of(record.run)[:EXPECTATIONS_MAX]
    ]
    return tag(
        "section",
        tag("h2", "Expectations"),
        table(("result", "expectation", "reason"), rows, ("", "wrap", "wrap")),
        class_="card",
        id="expectations",
    )


def reasons_of(record: RunData) -> list[str]:
    """Return the recorded reasons for the verdict."""
    run = record.run
    found = [
        f"Expected: {one.get('text')}. Found: {one.get('reason')}."
        for one in expectations_of(run)
        if one.get("verdict") == "broken"
    ]
    found += [
        f"{anomaly.get('kind', 'anomaly')}: {anomaly.get('text', '')}"
        for verdict in verdicts_of(run)
        for anomaly in objects(verdict.get("anomalies"))
    ]
    found += strings_of(run.get("notes"))
    for verdict in verdicts_of(run):
        if verdict.get("verdict") != "held" and not objects(verdict.get("anomalies")):
            found += strings_of(verdict.get("notes"))
    found += [
        f"Not decided: {expectation.get('text')}. Reason: {expectation.get('reason')}."
        for expectation in expectations_of(run)
        if expectation.get("verdict") == "unknown"
    ]
    if not found and word_of(run) == "unknown":
        found.append(f"The run recorded no {'reason' if run.get('verdict') else 'verdict'}.")
    return list(dict.fromkeys(found))


def strings_of(value: Any) -> list[str]:
    """Convert a list or a single string to a list of strings. Anything else gives an empty list."""
    if isinstance(value, str):
        return [value] if value else []
    return [str(item) for item in cast("list[Any]", value)] if isinstance(value, list) else []


def _conclusion(run: Mapping[str, Any]) -> str:
    word = word_of(run)
    results = [one.get("verdict") for one in expectations_of(run)]
    if word == "broken" and "broken" in results:
        return f"Expectations not met: {results.count('broken')} of {len(results)}."
    if word == "broken" and run.get("test_failed"):
        return "The test failed."
    if word == "held" and set(results) == {"held"}:
        return "All expectations were met, and all invariants held."
    return CONCLUSIONS[word]


def banner(record: RunData) -> Markup:
    word = word_of(record.run)
    reasons = reasons_of(record)
    strings = [tag("p", clip(reason, 600)) for reason in reasons[: 1 if word == "broken" else 3]]
    if word == "held":
        strings = [
            tag(
                "p",
                f"{units.many(len(record.calls), 'operation')} and "
                f"{units.many(len(record.faults), 'fault')}: no violation was found.",
            )
        ]
    head = tag("h1", tag("span", word.capitalize(), class_="word"), f" · {title_of(record)}")
    more = len(reasons) - len(strings)
    if more > 0 and word != "held":
        strings.append(tag("p", f"And {units.many(more, 'more reason', 'more reasons')} below."))
    conclusions = tag("p", tag("b", _conclusion(record.run)))
    for text in strings_of(record.run.get("description"))[:1]:
        strings.append(tag("p", f"Scenario: {clip(text, 600)}", class_="soft"))
    return tag(
        "section",
        sign(word),
        head,
        tag("div", conclusions, join(strings)),
        class_=f"verdict t-{word}",
        id="verdict",
    )


def tiles(record: RunData) -> Markup:
    ok = [call for call in record.calls if call.outcome == "ok"]
    unknown = sum(call.outcome not in ("ok", "fail") for call in record.calls)
    spread = chart_data.spread(call.took_s or 0.0 for call in ok)
    per_s = len(record.calls) / record.end_s if record.end_s else 0.0
    shown = [
        ("operations", units.count(len(record.calls)), f"{units.short(per_s)} per second"),
        ("acknowledged", units.percent(len(ok) / max(1, len(record.calls))), "of all calls"),
        ("unknown", units.count(unknown), "possibly applied"),
        (
            "p99 latency",
            units.seconds(spread.p99) if spread else NOT_MEASURED,
            "acknowledged calls",
        ),
        ("faults", units.count(len(record.faults)), f"in {units.moment(record.end_s)}"),
    ]
    seed = record.run.get("seed", options_of(record.run).get("seed"))
    if seed is not None:
        shown.append(("seed", str(seed), "determines calls and faults"))
    return _tiles(shown)


def outage_tiles(services: Sequence[Service]) -> Markup:
    """Render the headline: for each level, its longest outage, its worst host and its costs."""
    shown: list[tuple[str, str, str]] = []
    for one in [one for one in services if one.host is None][:LEVEL_TILES_MAX]:
        hosts = [other for other in services if other.host and other.name == one.name]
        worst = max(hosts, key=lambda other: other.longest_s, default=one)
        note = "none on any host"
        if worst.outages:
            note = f"host {worst.host}: {worst.text()}" if worst.host else ""
        costs = [
            tag("span", f"{name}: ", tag("b", cost.text())) for name, cost in one.costs.items()
        ]
        shown.append((one.name, one.text(), join([note, *costs])))
    title = tag("h2", "Longest outage of the cluster, and the cost of each level")
    return tag("section", title, _tiles(shown), id="headline") if shown else join([])


def _tiles(shown: Sequence[tuple[str, str, str]]) -> Markup:
    cells = [
        tag("div", tag("dt", name), tag("dd", value, tag("small", note) if note else ""))
        for name, value, note in shown
    ]
    return tag("dl", cells, class_="tiles")


def promise(record: RunData) -> Markup:
    found: list[str] = []
    own = record.run.get("promise")
    if isinstance(own, str) and own:
        found.append(own)
    for verdict in verdicts_of(record.run):
        model = str(verdict.get("model", ""))
        text = verdict.get("promise") or MODELS.get(model.split(" ")[0], "")
        found += [f"{model}: {text}"] if text else []
    items = [tag("li", text) for text in dict.fromkeys(text for text in found if text)]
    return tag(
        "section",
        tag("h2", "Invariants checked"),
        tag("ul", items, class_="plain") if items else tag("p", "The run recorded no invariants."),
        class_="card",
    )


def replay(record: RunData) -> Markup:
    text = str(record.run.get("command") or "")
    note = (
        "The seed determines the calls and faults, but the timing of real processes varies. A "
        "rare failure may need several runs."
    )
    if record.run.get("virtual"):
        note = "In virtual time, the same seed repeats the run exactly."
    known = tag("div", tag("pre", text), class_="replay")
    return tag(
        "section",
        tag("h2", "Reproduce this run"),
        known if text else tag("p", "run.json does not say how this run was started."),
        tag("p", note, class_="soft"),
        class_="card",
    )


def fault_table(recoveries: Sequence[recovery.Recovery], services: Sequence[Service]) -> Markup:
    rows: list[tuple[str, ...]] = []
    for one in recoveries[:FAULT_ROWS_MAX]:
        fault = one.fault
        pairs = units.listed([f"{a}→{b}" for a, b in fault.pairs], 8)
        affected = (
            [f"{'host' if len(fault.hosts) == 1 else 'hosts'} {units.listed(fault.hosts)}"]
            if fault.hosts
            else []
        )
        affected += [f"links {pairs}"] if fault.pairs else []
        effect = fault.more.get("effect")
        affected += [f"seen: {clip(effect, 160)}"] if isinstance(effect, str) and effect else []
        end = "not ended" if fault.end is None else units.moment(fault.end)
        kind = fault.kind.replace("_", " ")
        rows.append(
            (
                str(fault.number),
                fault.label + (f" ({kind})" if kind and fault.label == fault.name else ""),
                "; ".join(affected),
                units.moment(fault.begin),
                end,
                f"{units.count(one.ok)} / {units.count(one.fail)} / {units.count(one.unknown)}",
                longest_outage(fault, services)[1],
                _back(one.first_s, one),
                _back(one.every_s, one) + (f" ({', '.join(one.slow)})" if one.slow else ""),
                _back(one.pace_s, one) if one.alone else NOT_MEASURED,
            )
        )
    heads = ("", "fault", "affected", "begin", "end", "ok / refused / unknown", "longest outage")
    heads += ("first success", "all hosts", "80 % throughput")
    styles = ("n", "", "long", "n", "n", "n", "", "n", "n", "n")
    note = (
        "The longest outage is that of the cluster, at any level, during the fault. "
        "The last three columns are times from the end of the fault: until a new call of any "
        "level succeeded on any host, until one succeeded on every host that worked before, and "
        "until throughput over half a second reached 80 % of its level before the first fault. "
        "“Not seen” means not before the next fault or the end of the run. A dash means not "
        "measured, as happens when another fault is active or too little time remains."
    )
    more = len(recoveries) - len(rows)
    note += f" And {units.many(more, 'more fault', 'more faults')}." if more else ""
    body = table(heads, rows, styles) if rows else tag("p", "No fault was recorded.")
    return tag(
        "section",
        tag("h2", "Faults and recovery times"),
        tag("p", note, class_="alt"),
        body,
        class_="card",
        id="faults",
    )


def longest_outage(fault: Fault, services: Sequence[Service]) -> tuple[float, str]:
    """Return the seconds and the description of the longest outage during `fault`."""
    overlapping = [
        (outage.seconds, f"{outage.text()} ({one.name})")
        for one in services
        if one.host is None
        for outage in one.outages
        if outage.end > fault.begin and outage.start < fault.lasts_until(outage.end)
    ]
    return max(overlapping, default=(0.0, "none"))


def _back(value: float | None, one: recovery.Recovery) -> str:
    if value is not None:
        return units.seconds(value) if value >= 1e-6 else "at once"
    return "not seen" if one.watched_s > 0 else NOT_MEASURED


def verdict_list(record: RunData) -> Markup:
    parts: list[str] = []
    for verdict in verdicts_of(record.run):
        lines = [
            f"{anomaly.get('kind', 'anomaly')}: {anomaly.get('text', '')}"
            for anomaly in objects(verdict.get("anomalies"))
        ]
        lines += strings_of(verdict.get("notes"))
        items = [tag("li", clip(line, 1200)) for line in lines[:ANOMALIES_MAX]]
        more = len(lines) - len(items)
        items += [tag("li", f"and {more} more in run.json")] if more > 0 else []
        evaluated = verdict.get("operations")
        facts = (
            f" {units.count(evaluated)} operations checked" if isinstance(evaluated, int) else ""
        )
        parts.append(
            tag(
                "div",
                tag(
                    "h3", str(verdict.get("model", "")), " ", chip(str(verdict.get("verdict", "")))
                ),
                tag("p", facts, class_="soft"),
                tag("ul", items, class_="plain"),
            )
        )
    body = parts or [tag("p", "The run ended before any checker ran.")]
    return tag("section", tag("h2", "Checkers"), join(body), class_="card", id="judges")


def environment(record: RunData) -> Markup:
    """Render the options and versions in `run.json`, and any defects of the recorded data."""
    parts: list[Markup] = []
    known = {"verdicts", "verdict", "promise", "command", "outages", "expectations"}
    known |= {"report", "title", "description", "calm", "timeline", "test_failed"}
    simple: dict[str, Any] = {}
    for name, value in record.run.items():
        if name in known:
            continue
        if not isinstance(value, dict):
            simple[name] = value
        elif value:
            parts += [tag("h3", name), _pairs(cast("dict[str, Any]", value))]
    if simple:
        parts.insert(0, _pairs(simple))
    notes = [tag("li", note) for note in record.notes]
    if notes:
        parts += [
            tag("h3", "Defects in the recorded data"),
            tag("ul", join(notes), class_="plain"),
        ]
    return tag(
        "section",
        tag("h2", "Versions and environment"),
        join(parts),
        folded("Files of this run", tag("p", FILES, class_="soft")),
        class_="card screen",
        id="environment",
    )


FILES = (
    "history.jsonl (every event, for quorate check), history.edn (the same for Jepsen's tools), "
    "faults.jsonl (the injected faults), effects.jsonl (effects that the external resource "
    "accepted), run.json (options, versions, verdicts), hosts/*.log (the hosts' logs)."
)


def _pairs(body: Mapping[str, Any]) -> Markup:
    rows = [(clip(name, 60), clip(_plain(value), 600)) for name, value in body.items()]
    return table(("", ""), rows[:60], ("", "long"))


def _plain(value: Any) -> str:
    if isinstance(value, list):
        return "; ".join(_plain(one) for one in cast("list[Any]", value)[:40])
    return value if isinstance(value, str) else json.dumps(value, default=str)
