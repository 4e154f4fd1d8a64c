// Queues: their workers, rates, options, dead letters and jobs.

const RATE_WINDOW_S = 60, RATE_MIN_S = 1, SHOWN_JOBS = 10;
const QUEUE_COUNTERS = ["put_total", "done_total", "failures_total"];
const queueSamples = new Map();  // name -> [{ at, counts }], the oldest first

/** Return the rates of QUEUE_COUNTERS over the last minute, as far as this page has watched. */
function queueRates(queue, at) {
  for (const [name, old] of queueSamples)
    if (at - old.at(-1).at > RATE_WINDOW_S) queueSamples.delete(name);
  const counts = QUEUE_COUNTERS.map(name => queue[name]);
  const samples = (queueSamples.get(queue.name) ?? []).filter(one =>  // a counter can restart
    at - one.at <= RATE_WINDOW_S && one.counts.every((old, n) => old <= counts[n]));
  if (!(samples.at(-1)?.at >= at)) samples.push({ at, counts });
  queueSamples.set(queue.name, samples);
  const [first] = samples, seconds = at - first.at;
  return counts.map((now, n) =>
    seconds < RATE_MIN_S ? "…" : rounded((now - first.counts[n]) / seconds) + "/s");
}

const oldestReady = queue => queue.ready || queue.oldest_s ? span(queue.oldest_s) : null;

function queueList({ after }) {
  const where = paged("queues:activity", { after });
  const cells = one => [
    link(one.name, { view: "queues", queue: one.name }),
    one.unserved.length ? badge(one.worker_count ? "a stage has none" : "no worker") : one.worker_count,
    one.concurrency || null, one.ready, one.running, deferred(one), oldestReady(one), ...queueRates(one, known(where).at),
    one.failed && link(shown(one.failed), { view: "queues", queue: one.name })];
  return card("Queues", liveOrLast(where, page => [
    keyedTable(["Queue", "Workers", "Concurrency", "Ready", "Running", "Not due", "Oldest ready",
      "In", "Done", "Failed", "Dead letters"], page.queues, one => one.name, cells,
      ["No queue is in use. A queue appears here with its first job or worker: ",
        h("code", 'await host.queue("mail").put(value)')], "queues"),
    pager(page.after), unanswered(page, "workers"),
    page.queues.length > 0 && h("small", "Rates cover the time that this view has been open, up to "
      + "a minute. Failed counts attempts. A job is not due during a delay or backoff, or while "
      + "its key is at its limit.")]));
}

const deferred = queue => Math.max(0, queue.depth - queue.ready - queue.running);

function workersOf(queue) {
  const isPipeline = queue.options.stage_retries.length > 0;
  const who = one => ({ host: `Host ${one.name}`, http: "HTTP callers" })[one.via] ?? `Client ${one.name}`;
  const how = { work: "work()", take: "take()", poll: "take(wait=False)" };
  const activity = one => one.running ? `${shown(one.running)} running`
    : one.idle_s >= 1 ? `asked ${span(one.idle_s)} ago` : one.running == 0 ? "idle" : "asking";
  return card("Workers",
    keyedTable(["Worker", "Host", "Uses", "Concurrency", "Now"], queue.workers,
      one => [one.host, one.via, one.name, one.stage].join(), one => [
        who(one), one.host,
        [h("code", how[one.kind]), isPipeline && remark(`stage ${one.stage}`)],
        one.concurrency, activity(one)],
      ["No worker. A host or client appears here while it runs ", h("code", "queue.work(handler)"),
        " or takes jobs."], "workers"),
    new Set(queue.workers.map(one => [one.host, one.via, one.name].join())).size < queue.worker_count
      && note(`These are the first of ${count(queue.worker_count, "worker")}.`),
    unanswered(queue, "workers"));
}

const optionsOf = ({ options }) => card("Options", h("div", { id: "options" }, facts({
  "Attempts": options.retry,
  "Attempts by stage": options.stage_retries.length > 0 && options.stage_retries.join(", "),
  "Backoff": `${span(options.retry_delay)} to ${span(options.retry_delay_max)}`,
  "Retried errors": options.retry_on.join(", ") || "all",
  "Results are kept for": span(options.ttl),
  "Unfinished jobs allowed": options.jobs_max,
  "Running jobs per key": options.key_limit || "no limit",
})));

function errorsOf({ errors }) {
  const earlier = errors.slice(0, -1).reverse();
  return errors.length ? [errors.at(-1), earlier.length > 0 && h("details",
    h("summary", h("small", count(earlier.length, "earlier error"))),
    earlier.map(text => h("p.faint", text)))] : null;
}

const enqueuedAt = ({ enqueued }) => enqueued ? time(enqueued) : null;

const retryJob = (queue, { id, revision }) => order("Retry", {
  where: path`queues/${queue}/jobs/${id}/retry`, body: { revision }, question: `Retry the job ${id}?`,
  done: () => `The job ${id} was requeued.`,
});

function dangerous(button) {
  button.classList.add("wrong");
  return button;
}

function deadLettersOf({ name, failed, revision }, after) {
  const jobs = path`queues/${name}/jobs`;
  const remove = ({ id, revision }) => dangerous(order("Delete", {
    where: path`queues/${name}/jobs/${id}/cancel`, body: { revision },
    question: `Delete the job ${id}? This cannot be undone.`, done: () => `The job ${id} was deleted.`,
  }));
  const part = (verb, number) => number == failed ? `${verb} ${count(number, "job")}.`
    : `${verb} ${shown(number)} of ${count(failed, "job")}. The rest had been retried or deleted meanwhile.`;
  const none = "None. A job appears here with its error when its last attempt has failed.";
  return h("section", { id: "dead-letters" },
    row(h("h2", "Dead letters", failed > 0 && remark(shown(failed))), failed > 0 && h("div.row.end",
      order("Retry all", {
        where: jobs && jobs + ":retry", body: { revision },
        question: `Retry ${count(failed, "dead letter")} of ${name}?`,
        done: ({ retried }) => part("Requeued", retried),
      }),
      dangerous(order("Delete all", {
        where: jobs && jobs + ":purge", body: { status: "failed", revision },
        question: `Delete ${count(failed, "dead letter")} of ${name}? This cannot be undone.`,
        done: ({ deleted }) => part("Deleted", deleted),
      })))),
    !failed ? note(none) : liveOrLast(paged(jobs, { status: "failed", after, times: "true", limit: SHOWN_JOBS }), page => [
      keyedTable(["Job", "Enqueued", "Value", "Attempts", "Error", ""], page.jobs, job => job.id, job => [
        h("code", job.id), enqueuedAt(job), json(job.value), job.attempts, errorsOf(job),
        h("div.row.actions", retryJob(name, job), remove(job))], after ? "No more." : none, "dead"),
      pager(page.after, "dead")]));
}

function jobsOf(queue, { status, after, job: id = "" }) {
  const listed = jobs => keyedTable(["Job", "Status", "Enqueued", "Value or result", "Last error", ""],
    jobs, job => job.id, job => [
      h("code", job.id), [badge(job.status), job.due && remark(["until ", time(job.due)])],
      enqueuedAt(job), json(job.value), errorsOf(job), job.status == "failed" && retryJob(queue, job)],
    status ? `No job is ${status}.` : "No jobs. A job stays here until its result expires.", "jobs");
  const where = paged(path`queues/${queue}/jobs`, { status, after, times: "true", limit: SHOWN_JOBS });
  return card("Jobs",
    row(filter("ID is", "job"), !id.trim() && filter("Status", "status", ["waiting", "running", "done", "failed"])),
    id.trim() ? live(path`queues/${queue}/jobs/${id.trim()}`, job => listed([job]))
      : liveOrLast(where, page => [listed(page.jobs), pager(page.after)]));
}

function unservedNote({ unserved, options }) {
  const stages = options.stage_retries.length ? ` of stage ${unserved.map(one => one.stage).join(" and ")}` : "";
  return h("p", badge("no worker"), ` Nothing takes the ready jobs${stages}.`);
}

function queuesView(all, place) {
  if (!place.queue) return queueList(place);
  const where = path`queues/${place.queue}`;
  return [row(link("← All queues", { view: "queues" })), liveOrLast(where, queue => {
    const [put, done, failed] = queueRates(queue, known(where).at);
    return [
      h("section", { id: "queue" }, h("h2", `Queue ${queue.name}`),
        figures({
          "Ready": queue.ready, "Running": queue.running, "Not due": deferred(queue),
          "Oldest ready": oldestReady(queue), "In": put, "Done": done, "Failed": failed,
          "Dead letters": queue.failed, "Total enqueued": queue.put_total,
        }, ["Dead letters"]),
        queue.unserved.length > 0 && unservedNote(queue),
        !(queue.put_total || queue.depth || queue.failed || queue.worker_count) && h("p", badge("not in use"),
          " This queue has no jobs and no worker. It may have been deleted, or its name may be misspelt.")),
      pair(workersOf(queue), optionsOf(queue)),
      deadLettersOf(queue, place.dead), jobsOf(queue.name, place)];
  })];
}
