// Hosts, their links, the Raft group, partitions and events. `all` is the response of /v1/overview.

const reportsOf = all => all.hosts.map(host => host.report).filter(Boolean);
const pageOf = ({ admin }) => (admin.startsWith("https://") ? "" : "http://") + admin;

function clusterView(all) {
  return [
    h("div.hosts", all.hosts.map(host => hostCard(all, host))),
    h("section", { id: "failures" }, h("h2", "Stored failures"),
      liveOrLast("failures", failureList)),
    chartsCard(),
    pair(linksCard(all), groupCard(all)),
    card("Latest events", eventList(all.events, 6), h("p", link("All events", { view: "events" }))),
  ];
}

function failureList({ runs, undos, undos_more, agents, ...byName }) {
  const queues = entriesOf(byName.queues), topics = entriesOf(byName.topics);
  const total = (number, place) => number === 0 ? 0 : link(shown(number), place);
  const lettersIn = named => sum(named, ([, letters]) => letters);
  const links = (items, placeOf) => items.length > 0 && row(folded(items.map(([name, letters]) =>
    h("div", link(name, placeOf(name)), letters && remark(shown(letters)))), 8, "other"));
  const named = {
    "Failed runs": total(runs ?? "many", { view: "runs", state: "failed" }),
    [undos_more ? "Failed or waiting undos of recent runs" : "Failed or waiting undos"]: undos.length,
    "Dead-lettered jobs": total(lettersIn(queues), { view: "queues" }),
    "Dead-lettered messages": total(agents, { view: "agents", letters: "all" }),
    "Dead letters of topics": lettersIn(topics),
  };
  return [figures(named, Object.keys(named)), facts({
    "Runs to undo": links(undos.map(id => [id]), run => ({ view: "runs", run })),
    Queues: links(queues, queue => ({ view: "queues", queue })),
    Topics: links(topics, topic => ({ view: "topics", topic })),
  })];
}

function hostCard(all, host) {
  const { id, report, states } = host, load = report?.load, disk = report?.disk;
  const ends = [report?.certificates, report?.admin_certificates]
    .flatMap(one => [one?.own_ends_at, one?.authority_ends_at]).filter(Boolean);
  return h("section." + toneOf(states[0]), { id: "host-" + id },
    row(h("h2", id), badge(id == all.leader ? "leader" : host.role),
      host.draining && badge("drained"), h("span.row.end", states.map(badge))),
    facts({
      CPU: load && (load.cpu == null ? NONE : gauge(load.cpu)),
      Memory: load && gauge(load.memory),
      Disk: states.includes("disk full") ? h("b.wrong", "rejects writes")
        : disk && gauge(1 - disk.free_bytes / disk.size_bytes, bytes(disk.free_bytes) + " free"),
      Log: (report || host.lag > 0) && [host.lag ? `${shown(host.lag)} behind`
        : all.leader ? "up to date" : `at ${shown(report.applied_index)}`,
        report && remark(`term ${report.term}`)],
      Agents: host.agents != null && link(shown(host.agents), { view: "agents", host: id }),
      Certificate: ends.length > 0 && "until " + new Date(1000 * Math.min(...ends))
        .toLocaleDateString(undefined, { dateStyle: "medium" }),
      Address: [host.address, host.version && remark("v" + host.version)],
      "Last heard": !report && host.unheard_s != null
        && span(host.unheard_s) + " ago",
    }),
    !report && note("This host cannot be reached from here."),
    row(all.leader && report && hostOrders(all, host),
      host.admin && id != all.host
        && h("a.end", { href: pageOf(host) }, "Its dashboard")));
}

function hostOrders(all, { id, agents, draining, role, states }) {
  const where = path`hosts/${id}/drain`, needs = "operate";
  return [
    agents != null && (draining ? order("Undrain", {
      where, needs, body: { undo: true }, question: `Let agents be placed on host ${id} again?`,
      done: () => `Host ${id} accepts agents again.`,
    }) : order("Drain", {
      where, needs,
      question: `Drain host ${id}?\n\nAll its agents (now ${shown(agents)}) will move to other hosts, `
        + "and none will be placed here until you undrain it.",
      done: ({ moved }) => `Host ${id} is drained: ${count(moved, "agent")} moved.`,
    })),
    role == "voter" && id != all.leader && !states.includes("disk full") && order("Make leader", {
      where: "leader:transfer", needs, body: { to: id },
      question: `Transfer the leadership to host ${id}?\n\nWrites wait for a moment.`,
      done: ({ leader }) => `Host ${leader} became the leader.`,
    }),
  ];
}

function linksCard({ hosts }) {
  if (hosts.length < 2) return card("Connectivity", note("There is no other host."));
  const cell = (from, to) => {
    if (from == to) return h("td");
    const { reaches, rtt_ms } = from.links[to.id], id = `link-${from.id}-${to.id}`;
    if (reaches == null) return h("td.plain", { id, title: "Neither host can be reached." }, "?");
    return reaches ? h("td.ok", { id }, "✓ ", rtt_ms != null && span(rtt_ms / 1000))
      : h("td.critical", { id }, to.links[from.id].reaches ? "✕ reverse only" : "✕ no");
  };
  const reasons = hosts.flatMap(from => Object.entries(from.links)
    .filter(([, one]) => !one.reaches && one.problem)
    .map(([to, one]) => h("p", h("b", `${from.id} → ${to}`), remark(one.problem))));
  return card(["Connectivity", remark("with round-trip times")],
    h("div.scrolls", h("table.matrix", { style: `min-width: ${3.6 * (hosts.length + 1)}rem` },
      h("thead", h("tr", h("th"), hosts.map(to => h("th", { scope: "col" }, "to ", h("b", to.id))))),
      h("tbody", hosts.map(from => h("tr", h("th", { scope: "row" }, "from ", h("b", from.id)),
        hosts.map(to => cell(from, to))))))),
    folded(reasons, 4, "more link"));
}

const folded = (parts, first, thing) => [parts.slice(0, first), parts.length > first
  && h("details", h("summary", count(parts.length - first, thing)), parts.slice(first))];

// --- Raft group ----------------------------------------------------------------------------------

const LATENCIES = { commit: "Commits", read: "Strong reads", sync: "Disk syncs", ask: "Asks" };
const LATELY_S = 10;
let lately = [];  // recent responses, for computing rates

function pace(all, name) {
  const [first] = lately, grown = field => sum(reportsOf(all), now => {
    const then = reportsOf(first).find(one => one.host == now.host) ?? now;
    return Math.max(0, now.latency[name][field] - then.latency[name][field]);
  });
  if (all.at <= first.at) return null;
  const calls = grown("calls");
  return [rounded(calls / (all.at - first.at)) + "/s",
    calls > 0 && remark(span(grown("sum_s") / calls) + " each")];
}

function groupCard(all) {
  lately = [...lately.filter(one => one != all && one.at > all.at - LATELY_S), all];
  const reports = reportsOf(all), of = name => reports.map(one => one.latency[name]);
  const most = field => Math.max(0, ...reports.map(one => one[field]));
  const voters = all.hosts.filter(host => host.role == "voter");
  return card("Raft group",
    figures({
      Leader: all.leader ?? h("span.wrong", "none"), Term: most("term"),
      "Voters reachable": `${voters.filter(one => one.report).length} of ${voters.length}`,
      Committed: most("commit_index"), "Command version": all.health.command_version,
    }),
    table(["Latency", "Now", "p50", "p99"], Object.entries(LATENCIES).map(
      ([name, label]) => [label, pace(all, name), within(of(name), 0.5), within(of(name), 0.99)])),
    commitBars(of("commit")));
}

function commitBars(histograms) {
  if (!sum(histograms, one => one.calls)) return null;
  const bounds = [...boundsOf(histograms).filter(bound => bound >= 0.001 && bound <= 1), "+Inf"];
  const calls = bounds.map((bound, at) => upTo(histograms, bound) - upTo(histograms, bounds[at - 1]));
  return [
    h("div.bars", bounds.map((bound, at) => h("div", { title: count(calls[at], "commit") },
      h("i", { style: `height: ${2.5 * calls[at] / Math.max(...calls)}rem` }),
      isFinite(bound) ? 1000 * bound : "more"))),
    h("small", "Commit latency since each host started; bucket upper bounds in milliseconds."),
  ];
}

// --- events --------------------------------------------------------------------------------------

const SAME_EVENT_S = 3;

/** List events, merging those that several hosts reported at about the same time. */
function eventList(events, most) {
  const lines = [];
  for (const event of events) {
    const same = lines.findLast(one => one.text == event.text && one.at - event.at < SAME_EVENT_S);
    if (same && !same.hosts.includes(event.host)) same.hosts.push(event.host);
    else lines.push({ ...event, hosts: [event.host] });
  }
  return !lines.length ? note("None.") : h("ul.events", lines.slice(0, most).map(one =>
    h("li", { id: `event ${one.host} ${one.at} ${one.kind}` }, time(one.at),
      h("b", one.hosts.sort().join(", ")), eventText(one))));
}

/** Fold the frames that the watchdog lists in parentheses, and everything after the first line. */
function eventText({ level, text }) {
  const [listed, frames] = text.match(/ \(([^()\n]+?:(?:\d+|None) in [^\s()]+(?: < [^()]*)?)(?:\)|$)/) ?? [];
  const [first, ...rest] = (listed ? text.replace(listed, "") : text).trimEnd().split("\n");
  const stack = frames?.split(" < ") ?? [];
  return h("div", h("p", level != "info" && [badge(level), " "], first),
    listed && trace(`Stack trace: ${stack[0]}`, stack.join("\n")),
    rest.length > 0 && trace(/^ *File "/m.test(text) ? "Stack trace" : count(rest.length, "more line"),
      rest.join("\n")));
}

function eventsView(all, { text = "", host, level }) {
  const fits = one => one.text.toLowerCase().includes(text.toLowerCase())
    && (!host || one.host == host) && (!level || one.level == level);
  return card(["Events", remark("the latest 100, from reachable hosts")],
    row(filter("Text", "text"), filter("Host", "host", all.hosts.map(one => one.id)),
      filter("Level", "level", ["info", "warning", "error"])),
    eventList(all.events.filter(fits)));
}

// --- partitions ----------------------------------------------------------------------------------

function partitionsView(all, { reports }) {
  const limit = +reports || 3;
  return [
    pair(linksCard(all), card("Network partitions", table(["When", "Seen by", "Event", "Peers", "Duration"],
      gathered(all, one => one.cuts).sort((a, b) => b.at - a.at).slice(0, 10).map(one => [
        time(one.at), one.host, badge(one.kind), one.peers.join(", "),
        one.kind == "healed" && span(one.lasted_s)]), "No partitions were recorded."))),
    card(["Reconciliation reports", remark(`on host ${all.host}`)],
      live("partition/reports" + query({ limit: limit + 1 }), ({ reports }) => [
        reports.length ? reports.slice(0, limit).map(healReport) : note("No partition has healed yet."),
        reports.length > limit && row(
          h("button", { onclick: () => narrow({ reports: 2 * limit }) }, "Older reports"))])),
    card(["Agents in partitions and failovers", remark(`on host ${all.host}`)],
      live("agent-reports", ({ reports }) => newest(reports, rows => table(["When", "Agent", "Event"],
        rows.map(one => [time(one.at ?? one.until), agentLink(one.name), one.report == "ApartReport"
          ? `ran ${count(one.turns, "turn")} without a majority`
          : `resumed after turn ${one.turns_recovered}; ${count(one.turns_late, "turn")} came late`]),
        "Nothing was lost or came late.")))),
  ];
}

/** Collect rows from all hosts, and tag each with its host. */
const gathered = (all, rows) =>
  reportsOf(all).flatMap(report => rows(report).map(one => ({ ...one, host: report.host })));

const newest = (rows, show) => [show(rows.slice(-PAGE_ROWS).reverse()),
  rows.length > PAGE_ROWS && note(`These are the last ${PAGE_ROWS}.`)];

function healReport(report) {
  const version = one => h("div", json(one.value), remark("from " + one.host));
  const keys = way => sum(Object.values(report.traffic), one => one["keys_" + way]);
  const rows = report.diverged.slice(0, PAGE_ROWS);
  return h("section",
    h("p", badge(report.outcome), " ", time(report.healed_at),
      `: ${report.peers.join(", ")} came back after ${span(report.apart_s)}. `,
      `${count(keys("sent"), "key")} sent, ${shown(keys("received"))} received, `,
      `${shown(report.diverged_keys)} diverged. `, report.why),
    rows.length > 0 && table(["Key", "Store", "Resolved by", "Winner", "Losers"], rows.map(one =>
      [one.key, one.store, one.resolver, one.winner ? version(one.winner) : "all are kept",
        one.losers.map(version)])),
    report.diverged_keys > rows.length && note(sentence("More: `quorate partition report`.")));
}
