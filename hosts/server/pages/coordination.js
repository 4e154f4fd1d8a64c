// Keys, names, locks and elections, connected clients, and guards.

/** A table whose rows keep their focus and their open details when other rows come and go. */
function keyedTable(heads, items, keyOf, cellsOf, empty, id) {
  const made = table(heads, items.map(cellsOf), empty, id);
  made.querySelectorAll("tbody tr").forEach((tr, at) => {
    tr.dataset.key = keyOf(items[at]);
    tr.id = `${id}-${tr.dataset.key}`;
  });
  return made;
}

/** Like `live`, but a failed refresh keeps the last data, and so the focus and open details. */
function liveOrLast(where, show) {
  const { value, error, at } = known(where);
  if (!value) return live(where, show);
  return [h("p.wrong.outdated", error && [capital(error.message), " The data below is from ", time(at), "."]),
    show(value)];
}

const unanswered = ({ unanswered: hosts }, what) => hosts.length > 0 && h("p", badge("incomplete"),
  ` The ${what} of ${hosts.length > 1 ? "hosts" : "host"} ${hosts.join(", ")} are missing. `,
  "An unreachable host does not report them.");
const example = (text, code) => [text, " ", h("code", code)];
const whole = number => h("code", JSON.stringify(number));  // it may exceed 2 ** 53

// --- keys and names ------------------------------------------------------------------------------

const leaseOf = ({ lease }) => lease ? h("code", lease) : null;

// A local read also works without a quorum.
const keysView = (all, { prefix, after }) => [
  row(filter("Key starts with", "prefix")),
  card("Keys", liveOrLast(paged("kv", { prefix, after, level: "local" }), page => [
    keyedTable(["Key", "Value", "Version", "Revision", "Lease"], page.records, record => record.key,
      record => [record.key, json(record.value), record.version, whole(record.revision), leaseOf(record)],
      prefix ? `No key starts with “${prefix}”.` : example(
        "The default namespace has no keys. A key appears here after", 'await host.kv.put("colour", "green")'),
      "keys"),
    pager(page.after)]))];

const namesView = (all, { prefix, after }) => [
  row(filter("Name starts with", "prefix")),
  card("Registered names", liveOrLast(paged("names", { prefix, after }), page => [
    keyedTable(["Name", "Value", "Metadata", "Epoch", "Lease"], page.names, binding => binding.name,
      binding => [binding.name, json(binding.value), binding.meta == null ? null : json(binding.meta),
        whole(binding.epoch), leaseOf(binding) ?? "permanent"],
      prefix ? `No name starts with “${prefix}”.` : example(
        "No name is registered. A service appears here after",
        'await host.registry.keep_registered("billing/1", address)'), "names"),
    pager(page.after)]))];

// --- locks and elections -------------------------------------------------------------------------

const claimantName = one => one.name || "unnamed";
const askedAgo = ({ since }, { at }) =>
  since != null && remark(at - since < 1 ? "asked just now" : `asked ${span(at - since)} ago`);

/** The first claimants, with the others folded. `total` includes those that are not listed. */
function claimantList(listed, total, line) {
  const SHOWN = 3, lines = listed.map(one => h("div", line(one)));
  return total ? [lines.slice(0, SHOWN), total > SHOWN && h("details",
    h("summary", h("small", `${shown(total - SHOWN)} more`)), lines.slice(SHOWN),
    total > listed.length && h("small", `${shown(total - listed.length)} are not listed.`))] : null;
}

function claimCells(claim, waiting, all) {
  const holders = claim.claimants.filter(one => one.holds), total = claim.holders.length;
  const hasReaders = claim.claimants.some(one => one.slots == null);
  const named = one => [claimantName(one),
    hasReaders && remark(one.slots == null ? "(shared)" : "(exclusive)"), askedAgo(one, all)];
  const leases = [...new Map(holders.map(one => [one.lease, one])).values()];
  return [
    claimantList(holders, total, named),
    claimantList(leases, leases.length, one => [h("code", one.lease), remark(`TTL ${span(one.ttl)}`)]),
    claimantList(claim.claimants.filter(one => !one.holds), waiting, named)];
}

function lockKind({ claimants: [{ slots }], holders }) {
  return slots == 1 ? "lock" : slots == null ? "shared lock"
    : ["semaphore", remark(`${holders.length}\u00a0of\u00a0${slots}`)];
}

/** Sorted numbers as "0–3, 7". */
const spans = numbers => numbers.map((number, at) => {
  const continues = numbers[at - 1] == number - 1, goesOn = numbers[at + 1] == number + 1;
  return continues ? (goesOn ? "" : `–${number}`) : `${at ? ", " : ""}${number}`;
}).join("");

function shardCells({ name, count, members }) {
  const owned = members.reduce((sum, one) => sum + one.shards.length, 0);
  const line = one => [claimantName(one),
    remark(!one.shards.length ? "standby" : count == 1 ? "runs it" : `runs ${spans(one.shards)}`)];
  return [name, count == 1 ? "singleton" : `${shown(count)} shards`,
    claimantList(members, members.length, line), count - owned];
}

function locksView(all, { prefix, after, elections, shards }) {
  const listed = (kind, after) => paged(kind, { prefix, after, claimants: "true" });
  const nothing = prefix && `No name starts with “${prefix}”.`;
  return [
    row(filter("Name starts with", "prefix")),
    card("Locks and semaphores", liveOrLast(listed("locks", after), page => [
      keyedTable(["Name", "Kind", "Fencing token", "Held by", "Lease", "Waiting"], page.locks,
        one => one.name,
        one => [one.name, lockKind(one), whole(one.token), ...claimCells(one, one.waiting, all)],
        nothing || example("No lock is held. A lock or semaphore appears here while it has a holder:",
          'async with host.lock("rebuild")'), "locks"),
      pager(page.after)])),
    card("Elections", liveOrLast(listed("elections", elections), page => [
      keyedTable(["Name", "Value", "Term", "Leader", "Lease", "Candidates"], page.elections,
        one => one.name, one => [one.name, one.value == null ? null : json(one.value),
          whole(one.term), ...claimCells(one, one.candidates, all)],
        nothing || example("No election has a leader. One appears here once a process campaigns in",
          'host.election("scheduler")'), "elections"),
      pager(page.after, "elections")])),
    card("Singletons and shards", liveOrLast(paged("shards", { after: shards }), page => [
      keyedTable(["Name", "Kind", "Members", "Unowned"],
        page.groups.filter(one => one.name.startsWith(prefix ?? "")), one => one.name, shardCells,
        nothing || example("No singleton or shard runs. One appears here during",
          'await host.singleton("reports", refresh)'), "shards"),
      pager(page.after, "shards")])),
  ];
}

// --- clients -------------------------------------------------------------------------------------

const clientsView = (all, { after }) => card("Connected clients", liveOrLast(paged("clients", { after }), page => [
  keyedTable(["Client", "Host", "Address", "Role", "Release", "Connected for", "Calls", "Takes jobs from"],
    page.clients, one => one.id, one => [
      one.name || "unnamed", one.host, one.address, one.role, one.release,
      span(one.connected_s), one.calls_total,
      one.queues.length ? one.queues.map((queue, at) =>
        [at > 0 && ", ", link(queue, { view: "queues", queue })]) : null],
    example("No client is connected. A process appears here while it uses", "quorate.connect()"),
    "clients"),
  pager(page.after), unanswered(page, "clients")]));

// --- guards --------------------------------------------------------------------------------------

const GUARD_TONES = { available: "ok", closed: "ok", open: "critical", unknown: "plain" };
const guardBadge = state =>
  h("span.badge." + (GUARD_TONES[state] ?? "warning"), state.replace("_", " "));

const guardsView = (all, { limits, breakers }) => [
  card("Circuit breakers", liveOrLast(paged("breakers", { after: breakers }), page => [
    keyedTable(["Breaker", "State", "Failures in a row", "Rest", "Next probe", "Last error"],
      page.breakers, one => one.name, one => [
        one.name, guardBadge(one.state),
        one.state == "closed" ? `${shown(one.consecutive_failures)} of ${shown(one.failures)}`
          : `opens at ${shown(one.failures)}`,
        span(one.rest),
        one.state == "half_open" ? "the next call" : one.probe_in_s && `in ${span(one.probe_in_s)}`,
        one.last_error],
      example("No circuit breaker is in use. One appears here once it has options or a failure:",
        'async with host.breaker("search", failures=5)'), "breakers"),
    pager(page.after, "breakers")])),
  card("Rate limits", liveOrLast(paged("limits", { after: limits }), page => [
    keyedTable(["Limit", "State", "Allows", "Reserved", "Waiting processes"],
      page.limits, one => one.name, one => [
        one.name, guardBadge(one.state), one.amount && `${shown(one.amount)} per ${span(one.per)}`,
        one.amount && gauge(one.reserved / one.amount, rounded(one.reserved)), one.waiting],
      example("No rate limit is in use. One appears here at its first use:",
        'await host.limit("api", 100, per=60).take()'), "limits"),
    pager(page.after, "limits"),
    page.limits.length > 0 && h("small", "Processes reserve a limit in small parts, so slightly "
      + "more can be reserved than was used.")])),
];
