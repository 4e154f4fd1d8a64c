// The list of runs, and schedules.

const RUN_STATUSES = ["running", "waiting", "suspended", "done", "failed", "cancelled"];
const PERIODS_S = { "last 15 min": 900, "last hour": 3600, "last 24 hours": 86400, "last 7 days": 604800 };
const RANGE = "between…", REASON_CHARS_MAX = 160;

/** The `since` and `until` of a request. `now` is the host's time, since the browser's may differ. */
function startedIn({ period, from, to }, now) {
  const seconds = text => Math.max(0, Date.parse(text) / 1000);
  if (period == RANGE) return { since: seconds(from), until: seconds(to) + 60 };  // to its end
  // Whole minutes, so that the request stays the same between refreshes.
  return { since: Object.hasOwn(PERIODS_S, period) && Math.floor((now - PERIODS_S[period]) / 60) * 60 };
}

function localMinute(text) {
  const at = new Date(text), two = number => String(number).padStart(2, "0");
  return isNaN(at) ? "" : `${String(at.getFullYear()).padStart(4, "0")}-${two(at.getMonth() + 1)}-`
    + `${two(at.getDate())}T${two(at.getHours())}:${two(at.getMinutes())}`;
}

/** The URL has the time in UTC, so that a link means the same period in every time zone. */
const timeFilter = (label, id) => h("label", label, h("input", { id, type: "datetime-local",
  value: localMinute(here()[id]),
  oninput: ({ target }) => refilter({ [id]: new Date(target.value).toJSON() ?? target.value }) }));

/**
 * Like `live`, but keep what is shown while another request loads (if it `fits`) or a refresh
 * fails, so that the focus and unfolded details are not lost.
 */
const lastAnswers = {};
function steady(name, where, show, fits = () => true) {
  const { value, error } = known(where), last = lastAnswers[name];
  const kept = lastAnswers[name] = value ?? (!error && last && fits(last) ? last : null);
  return [(error || !kept) && h("div", { id: "pending " + name }, live(where, show)),
    kept && h("div.stack", { id: "loaded " + name }, show(kept))];
}

function runsView(all, place) {
  const { run, state, after, schedules } = place, agent = place.agent?.trim();
  const pattern = (place.pattern ?? "").trim().replace(/[[?]/g, "[$&]");  // only * is special
  const call = one => [one.agent, " · ", one.method];
  const chosen = { agent, ...startedIn(place, all.at) }, counted = "run-counts" + query(chosen);
  const sort = /too many/.test(known(counted).error?.message) ? "id" : "newest";
  const statusButton = (status, number) => h("button." + toneOf(status), {
    "aria-pressed": String(status == state), onclick: () => refilter({ state: status == state ? "" : status }),
  }, number ? h("b", shown(number)) : "0", " ", status);
  const why = ({ status, suspended, error, error_type, last_error }) => {
    const text = suspended ?? last_error
      ?? (error_type && status != "cancelled" ? `${error_type}: ${error}` : error);
    const most = suspended ? Infinity : REASON_CHARS_MAX;
    return text && h("p.faint", text.length > most ? text.slice(0, most) + "…" : text);
  };
  const isFiltered = pattern || state || agent || place.period;
  return [
    run && runPanel(place),
    card(["Runs", remark(sort == "id" ? "by ID" : "newest first")],
      row(filter("ID starts with", "pattern"), filter("Agent is", "agent"),
        filter("Status", "state", RUN_STATUSES),
        filter("Started", "period", [...Object.keys(PERIODS_S), RANGE]),
        place.period == RANGE && [timeFilter("From", "from"), timeFilter("To", "to")]),
      steady("counts", counted, counts => h("div.row", { id: "counts" },
        RUN_STATUSES.map(status => statusButton(status, counts[status])),
        pattern && h("small", "The counts ignore the ID filter."))),
      steady("runs", paged("runs", { pattern: pattern + "*", status: state, ...chosen, order: sort, after }),
        page => [
          table(["Run", "Status", "Call", "Current step", "Steps", "Started", "Age or duration"], page.runs.map(one => Object.assign(
            [runLink(one.id), [badge(one.status), one.undo_waits && remark("undo waits"), why(one)], call(one),
              [one.step, one.attempts > 1 && remark(count(one.attempts, "attempt"))], one.steps, time(one.started),
              ended(one) ? lasting(one.changed - one.started) : span(one.age || 1)], { id: "row " + one.id })),
          isFiltered ? "No run matches these filters." : "None.", "runs"),
          pager(page.after)])),
    card("Schedules", live(paged("schedules", { after: schedules }), page => [
      table(["Name", "Every", "Next", "Call", "Last run", "Skipped"], page.schedules.map(one => [
        one.name, one.every > 0 ? `${shown(one.every)} s` : `${one.every} (${one.tz})`,
        one.paused ? "paused" : time(one.next), call(one), one.last && runLink(one.last),
        one.skipped || ""]), "None.", "schedules"),
      pager(page.after, "schedules")])),
  ];
}
