// The agent list and the agent detail view.

const agentLink = agent => link(agent, { view: "agents", agent });
const className = kind => h("span", { title: kind }, kind.split(":").at(-1));
const WORST_ROWS = 10;

function agentsView(all, place) {
  if (place.agent) return agentView(all, place.agent);
  if (place.letters) return [row(link("← All agents", { view: "agents" })), agentLetters(place)];
  const letters = known("failures").value?.agents;
  if (!all.agents) return card("Agents", note("This host is out of service: use another host."));
  const total = field => sum(reportsOf(all), one => one.agents[field]);
  return [
    h("section", figures({
      Agents: all.agents.total, "In memory": total("in_memory"), "In mailboxes": total("waiting"),
      "Without host": all.agents.unplaced, Failed: all.agents.failed, Moves: total("moves"),
      Restarts: total("restarts"), Deadlocks: total("deadlocks"),
      "Dead letters": letters && link(shown(letters), { view: "agents", letters: "all" }),
    }, ["Without host", "Failed", "Restarts", "Deadlocks", "Dead letters"])),
    pair(agentList(all, place), h("div.stack", classesCard(all),
      mailboxesCard(all), turnsCard(all), card("Restarts and deadlocks", troubleList(all)))),
  ];
}

const agentLetters = ({ after }) => card(["Dead-lettered messages", remark("newest first")],
  liveOrLast(paged("dead-letters", { skip: after }), ({ dead_letters: letters, more }) => [
    table(["When", "Agent", "Method", "Sender", "Error", "ID", ""], letters.toReversed().map(one =>
      [time(one.at), agentLink(one.target), one.method, one.sender, foldedText(one.why),
        h("code", one.id), letterActions(one)]), "None.", "letters"),
    pager(more && (+after || 0) + letters.length)]));

const letterActions = ({ id, method, target, retryable }) => h("div.row.actions",
  retryable && order("Retry", {
    where: path`dead-letters/${id}/retry`, question: `Deliver ${method} to ${target} again?`,
    done: () => `The dead letter ${id} is being delivered again.`,
  }),
  order("Discard", {
    where: path`dead-letters/${id}`, method: "DELETE",
    question: `Discard ${method} to ${target}? This cannot be undone.`,
    done: () => `The dead letter ${id} was discarded.`,
  }));

function classesCard({ agents: { classes, walked, total }, hosts }) {
  const cell = (kind, host) => {
    const agents = sum(classes, one => one.kind == kind && one.host == host ? one.agents : 0);
    return agents ? link(shown(agents), { view: "agents", kind, host }) : null;
  };
  return card("By class and host",
    table(["Class", ...hosts.map(host => host.id)], [...new Set(classes.map(one => one.kind))].map(
      kind => [className(kind), ...hosts.map(host => cell(kind, host.id))]), "No agents."),
    walked < total && note(`Counted over the first ${shown(walked)} names.`));
}

const running = one => one.running && [one.running, remark("for " + span(one.running_s))];

function mailboxesCard(all) {
  const busy = gathered(all, one => one.agents.busiest)
    .sort((a, b) => b.mailbox - a.mailbox || b.running_s - a.running_s);
  return card(["Mailboxes", remark("the fullest, and the longest running turns")],
    table(["Agent", "Host", "Waiting", "Running"],
      busy.map(one => [agentLink(one.name), one.host, one.mailbox, running(one)]),
      "No queued messages or running turns.", "mailboxes"));
}

function turnsCard(all) {
  const methods = {};
  for (const one of gathered(all, report => report.agents.methods))
    (methods[one.kind + " " + one.method] ??= []).push(one);
  const calls = rows => sum(rows, one => one.calls);
  const mean = rows => sum(rows, one => one.sum_s) / calls(rows);
  return card("Slowest turns", table(["Method", "Calls", "Failed", "Mean", "p99"],
    Object.values(methods).sort((a, b) => mean(b) - mean(a)).slice(0, WORST_ROWS).map(rows => [
      [className(rows[0].kind), ".", rows[0].method], calls(rows), sum(rows, one => one.failed),
      span(mean(rows)), within(rows, 0.99)]), "No method was called."));
}

const troubleList = (all, name) => table(["When", "Agent", "Event"],
  gathered(all, one => one.agents.troubles).filter(one => !name || one.name == name)
    .sort((a, b) => b.at - a.at).slice(0, WORST_ROWS)
    .map(one => [time(one.at), agentLink(one.name), [badge(one.what), " ", one.why]]),
  "None recently.", "troubles");

function agentList(all, { name, kind, host, status, after }) {
  const wanted = { pattern: name && `*${name}*`, kind, host, status, after, limit: 20 };
  return card("Find an agent",
    row(filter("Name", "name"), filter("Host", "host", all.hosts.map(one => one.id)),
      filter("Class", "kind", all.agents.classes.map(one => one.kind)),
      filter("Status", "status", ["starting", "placed", "unplaced", "failed"])),
    live("agents" + query(wanted), ({ agents, more }) => [
      table(["Agent", "Class", "Host", "Status"], agents.map(one =>
        [agentLink(one.name), className(one.kind), one.host || null, badge(one.status)]),
        "None.", "agents"),
      pager(more && agents.at(-1).name)]));
}

const waiting = messages => messages.slice(0, WORST_ROWS).map(one =>
  one.method + (one.sender && ` from ${one.sender}`)).join(", ") + (messages[WORST_ROWS] ? ", …" : "");

function agentView(all, name) {
  const where = path`agents/${name}`, limit = query({ limit: PAGE_ROWS + 1 });
  // The Raft group's record is available even if the agent's host is down.
  const record = known("agents" + query({ prefix: name, limit: 1 })).value?.agents[0];
  const lives = record?.name == name;
  return [
    h("section", { id: "agent" },
      row(h("h2", name), lives && h("small", record.kind),
        h("span.end", link("All agents", { view: "agents" }))),
      h("div.stack", live(where, one => [
        figures({ Status: badge(one.status), Host: one.host, Mailbox: one.mailbox, Turns: one.turns,
          Busy: span(one.busy_s), Idle: one.running ? null : span(one.idle_s), Epoch: one.epoch }),
        facts({ Running: running(one), Waiting: one.queued?.length > 0 && waiting(one.queued),
          Findings: one.health?.findings.join(", ") || null })])),
      row(lives && where && agentOrders(all, record))),
    where && pair(
      card("State", lives ? agentState(`${where}/state${limit}`) : note("None.")),
      card("Log", live(`${where}/log${limit}`, ({ log }) => newest(log, rows =>
        table(["Revision", "Event", "Host", "Reason"], rows.map(one =>
          [one.revision, one.what, one.host || null, one.why]), "No history.", "log"))))),
    card("Restarts and deadlocks", troubleList(all, name)),
  ];
}

/** Reading the state takes a turn and keeps the agent in memory, so it is not polled. */
function agentState(where) {
  const entry = Object.assign(known(where), { once: true });
  return [
    h("div", live(where, ({ keys, more }) => [
      table(["Key", "Value"], entriesOf(keys).map(
        ([key, value]) => [key, json(value)]), "No stored state.", "kept"),
      more && note(sentence("More: `quorate agent state`."))])),
    row(h("button", { onclick: () => { entry.due = 0; } }, "Refresh"),
      entry.at && h("small", "as of ", time(entry.at))),
  ];
}

function agentOrders(all, { name, host, life }) {
  const others = all.hosts.filter(one =>
    one.id != host && one.agents != null && !one.draining && one.report);
  return [
    others.map(({ id }) => order(`Move to ${id}`, {
      where: path`agents/${name}/move`, body: { to: id, life },
      question: `Move the agent ${name} to host ${id}?\n\nIts messages are queued during the move.`,
      done: place => `The agent ${name} was moved to host ${place.host}.`,
    })),
    h("span.end", order("Stop", {
      where: path`agents/${name}` + query({ life: JSON.stringify(life) }), method: "DELETE",
      question: `Stop the agent ${name}?\n\nAgents that have no other owner may stop with it, and its `
        + "state is deleted unless its class keeps it. This cannot be undone.",
      done: () => `The agent ${name} was stopped.`,
    })),
  ];
}
