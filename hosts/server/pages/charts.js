// Small charts of the last 15 minutes, from /v1/history. The pointer or the arrow keys choose a time.

const COVERED_MIN_S = 2;  // a rate over less time is mostly noise
const perSecond = value => value == null ? NONE : rounded(value) + "/s";
const rateOf = name => ({ counts, seconds }) =>
  seconds.map((covered, at) => covered < COVERED_MIN_S ? null : (counts[name]?.[at] ?? 0) / covered);
const meanOf = name => ({ counts, seconds }) =>
  seconds.map((_, at) => counts[name]?.[at] > 0.01 ? counts[name + "_s"][at] / counts[name][at] : null);

/** Title -> [unit, lines], where a line is [label, values, tone]. The second line is dashed. */
const CHARTS = {
  Writes: [perSecond, [["strong", rateOf("commits")], ["to stores", rateOf("store_writes"), "ok"]]],
  "Strong reads": [perSecond, [["reads", rateOf("reads")]]],
  "Agent calls": [perSecond, [["asks", rateOf("asks")]]],
  "Mean latency": [span, [["strong writes", meanOf("commits")], ["asks", meanOf("asks"), "ok"]]],
  Refusals: [perSecond, [["writes", rateOf("refused_writes"), "critical"], ["asks", rateOf("refused_asks"), "critical"]]],
  "Mean wait in a backlog": [span, [["writes", meanOf("waiting_writes")], ["asks", meanOf("waiting_asks"), "ok"]]],
  Jobs: [perSecond, [["done", rateOf("jobs_done")], ["failed attempts", rateOf("jobs_failed"), "critical"]]],
  Runs: [perSecond, [["done", rateOf("runs_done")], ["failed", rateOf("runs_failed"), "critical"]]],
};
let chosenInterval = null;

function chartsCard() {
  return h("section", { id: "charts" }, steady("history", "history", history => {
    const last = history.seconds.findLastIndex(covered => covered >= COVERED_MIN_S);
    const at = chosenInterval ?? last;
    return [
      h("h2", "The last 15 minutes", at >= 0 && remark(["all hosts; the figures are for the ",
        span(history.step_s), " from ", time(history.start + at * history.step_s)])),
      h("div.charts", Object.entries(CHARTS).map(([title, [unit, lines]]) => chart(title, unit,
        lines.map(([label, of, tone = "active"]) => ({ label, tone, values: of(history) })), at))),
      history.missing.length > 0 && note(`Not included: ${history.missing.join(", ")} `
        + "(unreachable from here)."),
    ];
  }));
}

function svg(tag, attributes, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

function chart(title, unit, lines, at) {
  const steps = lines[0].values.length, most = Math.max(0, ...lines.flatMap(one => one.values));
  // "h0" makes a dot of a value that has no neighbour.
  const trace = values => values.map((value, x) => value == null ? ""
    : `${values[x - 1] == null ? "M" : "L"}${x} ${(100 - 100 * value / (most || 1)).toFixed(1)}h0`).join("");
  function choose(next) {
    next = next == null ? null : Math.max(0, Math.min(steps - 1, next));
    if (next !== chosenInterval) { chosenInterval = next; draw(); }
  }
  function onpointermove({ currentTarget, clientX }) {
    const { left, width } = currentTarget.getBoundingClientRect();
    choose(Math.round((steps - 1) * (clientX - left) / width));
  }
  function onkeydown({ key }) {
    const next = { ArrowLeft: at - 1, ArrowRight: at + 1, Home: 0, End: null, Escape: null }[key];
    if (next === undefined) return true;
    choose(next);
    return false;
  }
  const leave = () => choose(null), peak = most ? `peak ${unit(most)}` : "none";
  return h("figure", h("figcaption.row", h("b", title), h("small.end", peak)),
    h("div.plot", { tabindex: 0, role: "img", "aria-label": `${title} in the last 15 minutes: ${peak}`,
      onpointermove, onkeydown, onpointerleave: leave, onblur: leave },
      svg("svg", { viewBox: `0 0 ${steps - 1} 100`, preserveAspectRatio: "none" },
        svg("path", { class: "plain", d: chosenInterval == null ? "" : `M${at} 0V100` }),
        ...lines.map(({ tone, values }, nth) =>
          svg("path", { class: tone + (nth ? " dashed" : ""), d: trace(values) })))),
    h("div.row.axis", h("small", "15 min ago"), h("small.end", "now")),
    h("div.row", lines.map(({ label, tone, values }, nth) =>
      h(`span.key.${tone}${nth ? ".dashed" : ""}`, h("b", unit(values[at])), remark(label)))));
}
