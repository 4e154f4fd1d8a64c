// One run: its call, its outcome, and the timeline of its steps, waits and undos.

const TIMELINE_ROWS = 100;
const ENTRY_TONES = { done: "ok", failed: "critical", running: "active", waiting: "plain",
  backoff: "warning", interrupted: "plain" };
const LIBRARY_FRAME = /^[ |]*File ".*[\\/](quorate[\\/](hosts|core|consistency)|asyncio)[\\/]/;
const ended = run => ["done", "failed", "cancelled"].includes(run.status);
const lasting = seconds => seconds < 0.001 ? "<\u00a01\u00a0ms" : span(seconds);
const cutValue = (value, isCut) => isCut ? [h("code", value), remark("(truncated)")] : json(value);
const runLink = id => link(id, { ...here(), run: id, offset: "" });

/** A folded stack trace. The frames of quorate and asyncio are folded again inside it. */
function trace(summary, text, open = false) {
  const parts = [];
  for (const frame of text.trimEnd().split(/^(?=[ |]*File "|\S| *[|+][ -]\S)/m))
    if (!LIBRARY_FRAME.test(frame)) parts.push(frame);
    else if (Array.isArray(parts.at(-1))) parts.at(-1).push(frame);
    else parts.push([frame]);
  return h("details.fold", { open }, h("summary", summary), h("pre.trace", { tabindex: 0 },
    parts.map(part => !Array.isArray(part) ? part
      : h("details.library", h("summary", count(part.length, "library frame")), part))));
}

function runPanel(place) {
  const where = path`runs/${place.run}/timeline`;
  return h("section", { id: "one" },
    row(h("h2", place.run), h("span.end", link("Close", { ...place, run: "", offset: "" }))),
    // The ID keeps one run's unfolded traces from carrying over to another.
    h("div.stack", { id: "run " + place.run },
      steady("run", where && where + query({ limit: TIMELINE_ROWS, offset: place.offset }), oneRun,
        last => last.id == place.run)));
}

function oneRun(run) {
  const again = ["failed", "cancelled"].includes(run.status);
  const { etag } = run, later = () => {
    const now = lastAnswers.run;
    return now?.id == run.id && now.etag != etag && ended(now) && `The run ${run.id} has ended: ${now.status}.`;
  };
  const retry = { where: path`runs/${run.id}/retry`, body: { etag }, later,
    done: () => `The run ${run.id} was retried.` };
  const cancel = { where: path`runs/${run.id}/cancel`, body: { etag }, later };
  const retryFrom = ({ kind, name, ended }) => (again || run.suspended) && kind == "step" && ended && row(order(
    "Retry from here", { ...retry, body: { etag, step: name }, question: `Rerun ${name} and all later steps of ${run.id}?` }));
  const each = (items, show) => items.length > 0 && items.map(item => h("div", show(item)));
  const took = (ended(run) ? run.changed : run.now) - run.started;
  return [
    h("p", { id: "about" }, badge(run.status), " ", run.suspended
      ?? (run.error != null ? [run.status != "cancelled" && h("b", run.error_type + ": "), foldedText(run.error)]
        : run.status == "done" ? cutValue(run.answer, run.answer_cut) : "")),
    h("div", facts({
      Call: [agentLink(run.agent), " · ", run.method, run.host && remark("on host " + run.host)],
      Parent: run.parent && h("span", { id: "parent" }, runLink(run.parent)),
      Arguments: h("div", { id: "arguments" }, argumentsOf(run)),
      Started: [time(run.started), remark(`${ended(run) ? "took" : "open for"} ${lasting(took)}`)],
      Delayed: run.delayed_until && ["until ", time(run.delayed_until),
        remark(`begins in ${span(Math.max(0, run.delayed_until - run.now))}`)],
      "Waits at": each(run.waits_at, line => h("code", line)),
      "Not received": each(Object.entries(run.unreceived),
        ([name, number]) => [h("code", name), remark(count(number, "message"))]),
      "Cancelled children": each(Object.keys(run.cancelled_children), runLink),
      Key: run.key && [run.key, run.queued && remark("waits for a slot")],
      Continued: run.generation > 0 && [count(run.generation, "time"), remark("earlier steps are deleted")],
    }),
    run.warning && note("Warning: " + run.warning + "."),
    run.suspended && note("The run resumes by itself when code that can replay it is deployed."),
    run.undo_waits && note("Nothing was undone. Fix the cause and retry the run, or undo its steps."),
    !ended(run) && !run.host && note("The agent's host did not report, so a running step is not shown.")),
    run.traceback && h("div", { id: "traceback" }, trace("Traceback", run.traceback, true)),
    timeline(run, retryFrom),
    row(
      run.undo_waits ? order("Undo", {
        ...cancel, id: "undo",
        question: `Undo the steps of ${run.id}?`,
        done: () => `The run ${run.id} was told to undo its steps.`,
      }) : again && run.not_undone?.length > 0 && order("Retry the undo", {
        ...cancel, id: "undo",
        question: `Retry the undo of ${run.not_undone.join(", ")}?`,
        done: () => `The failed undos of the run ${run.id} were started again.`,
      }),
      run.suspended && order("Resume", { ...retry, id: "resume",
        question: `Replay ${run.id} now? If only the arguments of finished steps differ, it keeps their results.` }),
      again ? order("Retry",
        { ...retry, id: "retry", question: `Retry the steps of ${run.id} that failed or were undone?` })
        : run.status != "done" && order("Cancel", {
          ...cancel, id: "cancel",
          question: `Cancel the run ${run.id} and undo its steps?`,
          done: () => `The run ${run.id} was told to stop and undo its steps.`,
        }),
      again && (run.undo_waits || run.not_undone?.length > 0) && order("Discard", {
        id: "discard", where: path`runs/${run.id}` + query({ etag }), method: "DELETE",
        question: `Delete the run ${run.id} without undoing its steps? This cannot be undone.`,
        done: () => `The run ${run.id} was deleted.`,
      })),
  ];
}

function argumentsOf({ args, kwargs, args_cut }) {
  if (!args) return h("span.faint", "not available");
  const all = [...args.map(value => ["", value]), ...Object.entries(kwargs)];
  return !all.length ? h("span.faint", "none") : [all.map(([name, value]) =>
    h("div", name && h("code.faint", name + "="), args_cut ? h("code", value) : json(value))),
  args_cut && h("small", "Long arguments are truncated.")];
}

const endOf = (run, entry) => entry.ended
  ?? (entry.status == "interrupted" ? entry.failed_attempts.at(-1)?.ended : run.now);

function timeline(run, retryFrom) {
  const { entries, offset, total } = run;
  if (!total) return h("p.faint", { id: "steps" }, ended(run) ? "It had no steps." : "No step yet.");
  const times = entries.flatMap(one => [one.started, endOf(run, one)]).filter(Boolean);
  // The axis begins with the first entry: a delayed or retried run can be much older.
  if (!times.length) times.push(run.started);
  const first = Math.min(...times), length = Math.max(0.001, Math.max(...times) - first);
  const share = seconds => (100 * Math.max(0, seconds) / length).toFixed(2) + "%";
  const bar = (classes, from, to) => h("i." + classes,
    { style: `left: min(${share(from - first)}, 100% - 3px); width: ${share(to - from)}` });
  const turn = (id, label, to) => h("button", { id, onclick: () => narrow({ offset: to }) }, label);
  return h("div", { id: "timeline" }, h("h3", "Timeline",
    total > entries.length && remark(`${offset + 1} to ${offset + entries.length} of ${shown(total)}`)),
  h("ul.timeline", { "aria-hidden": true }, h("li.scale", h("span"), h("span"),
    row(h("small", time(first)), h("small.end", "+" + span(length))), h("span"))),
  h("ol.timeline", { id: "steps" }, entries.map(one => entryRow(run, one, bar, retryFrom))),
  row(offset > 0 && turn("earlier", "Earlier steps", String(Math.max(0, offset - TIMELINE_ROWS))),
    offset + entries.length < total && turn("later", "Later steps",
      offset + 2 * TIMELINE_ROWS < total ? String(offset + TIMELINE_ROWS) : "")));
}

function entryRow(run, entry, bar, retryFrom) {
  const { kind, name, status, started, attempts, failed_attempts: failed } = entry;
  const tone = ENTRY_TONES[status], end = endOf(run, entry), isWork = kind == "step" || kind == "undo";
  const what = { step: "", undo: "undo ", receive: "wait for ", timer: "sleep or timeout",
    cancel: "cancellation" }[kind] ?? kind;
  const bars = !started ? end && bar(tone, end, end) : end && [
    bar(isWork && !failed.length ? tone : tone + ".idle", started, end),
    failed.map(one => bar("critical", one.started, one.ended)),
    failed.length > 0 && entry.last_started && bar(tone, entry.last_started, end)];
  const left = entry.until && span(Math.max(0, entry.until - run.now));
  const hasValue = status == "done" && entry.value != null;
  const isUndone = kind == "step"
    && run.entries.some(one => one.kind == "undo" && one.name == name && one.status == "done");
  return h("li", { id: isWork && `${kind} ${name}` },
    h("span", what && h("span.faint", what), h("b", name), attempts > 1 && remark(
      status == "running" ? `attempt ${attempts}` : count(attempts, "attempt"))),
    h("span", isUndone ? h("span.badge.plain", "undone")
      : h("span.badge." + tone, status == "backoff" ? "backing off" : status)),
    h("div.track", { title: started && "Started at " + new Date(1000 * started).toLocaleTimeString() }, bars),
    h("span", started && end ? lasting(end - started) : NONE),
    h("div.more",
      entry.children.map(id => h("div.child", h("span.faint", "child run "), runLink(id))),
      hasValue && h("div", cutValue(entry.value, entry.value_cut)),
      entry.error != null && h("div.wrong", foldedText(`${entry.error_type}: ${entry.error}`)),
      status == "backoff" && h("p", `Attempt ${attempts + 1} ${entry.until > run.now ? "in " + left : "is due"}. `,
        failed.length > 0 && h("span.wrong", foldedText(failed.at(-1).error))),
      status == "waiting" && left && h("p.faint", `${kind == "receive" ? "Times out" : "Ends"} in ${left}.`)),
    h("div.more", failed.length > 0 && h("details.fold", h("summary", "Failed attempts"),
      table(["Attempt", "Started", "Took", "Error"], failed.map(one =>
        [one.attempt, time(one.started), lasting(one.ended - one.started), foldedText(one.error)])))),
    h("div.more", entry.traceback && entry.traceback != run.traceback && trace("Traceback", entry.traceback)),
    h("div.more.again", retryFrom(entry)));
}
