// The dashboard's frame: health summary, navigation and login. Stale data is always marked as such.

const VIEWS = {
  cluster: clusterView, agents: agentsView, stores: storesView, topics: topicsView,
  queues: queuesView, runs: runsView, keys: keysView, names: namesView, locks: locksView,
  guards: guardsView, clients: clientsView, disk: diskView, partitions: partitionsView, events: eventsView,
};
const SIGNS = { ok: "✓", warning: "!", critical: "✕", plain: "…" };
const STALE_S = 15;

function heading(level, text) {
  document.title = `${SIGNS[level]} ${text} · quorate`;
  return [h("span.sign", { "aria-hidden": true }, SIGNS[level]),
    h("h1", { "aria-live": "polite" }, text)];
}

const verdict = (level, text, ...more) => h("div.verdict." + level, heading(level, text), more);

/** The summary on every view, which expands to the problems and their remedies. */
function healthOf({ level, text, problems }) {
  return h("details.verdict." + level,
    h("summary", heading(level, text),
      h("span.toggle", problems.length ? count(problems.length, "problem") : "")),
    problems.map((problem, at) => {
      const remedy = [sentence(problem.remedy),
        problem.kind == "queue_unserved" && [" ", link("Show the queues", { view: "queues" })],
        problem.kind.startsWith("topic_") && [" ", link("Show the topics", { view: "topics" })]];
      if (at) return h("p", h("b", sentence(problem.text)), " ", remedy);
      const rest = problem.text.split(": ").slice(1).join(": ");  // the heading has the first part
      return h("p", sentence(capital(rest)), " ", remedy);
    }));
}

function silence({ value: all, error, at }) {
  const others = all?.hosts.filter(one => one.admin && one.id != all.host) ?? [];
  return verdict("critical", `${all ? "Host " + all.host : "The host"}, which serves this dashboard, `
    + "is not reporting the cluster's health.",
    h("p", error.message, all && [" The data shown is from ", time(at), "."], " The dashboard keeps retrying."),
    row(others.map(one => h("a", { href: pageOf(one) }, `Open host ${one.id}`))));
}

function useToken(token) {
  sessionStorage.token = token;
  locked = !token;
  forgetUnwanted();  // between renders, this clears every entry
  tell();
  return false;
}

const login = () => verdict("plain", "This host requires a token.",
  h("form.row", { id: "login", onsubmit: () => useToken($("token").value.trim()) },
    h("label", "Token", h("input", { id: "token", type: "password", autocomplete: "off",
      required: true, autofocus: true })),
    h("button", "Open")),
  sessionStorage.token ? h("p.wrong", { role: "alert" }, "That token was refused.")
    : note("The token is stored in this tab only."));

function draw() {
  const overview = known("overview"), all = !locked && overview.value, place = here();
  const stale = Boolean(overview.error) || Date.now() / 1000 - overview.at > STALE_S;
  fill("top",
    row(h("b", "quorate", all && all.cluster != "quorate" && ` · ${all.cluster}`),
      all && h("small", `seen from host ${all.host} at `, time(overview.at),
        all.role == "read" && ", read only")),
    !locked && sessionStorage.token && h("button.end", { onclick: () => useToken("") }, "Sign out"));
  fill("health", locked ? login() : overview.error ? silence(overview)
    : all && !stale ? healthOf(all.health) : verdict("plain", "Contacting the hosts…"));
  fill("views", all && Object.keys(VIEWS).map(view =>
    h("a", { href: address({ view }), "aria-current": view == place.view && "page" },
      capital(view))));
  $("view").classList.toggle("stale", stale);
  const isCutOff = all && all.health.problems.some(one => one.kind == "no_quorum");
  fill("view", isCutOff && h("p", { id: "local-copy" }, badge("may be outdated"),
    ` Without a quorum, stored data is shown as host ${all.host} last knew it, or not at all.`),
  all && h("div.stack", { id: "contents" }, VIEWS[place.view](all, place)));
  fill("outcome", outcome && h("section." + outcome.tone, h("p", outcome.later?.() || outcome.text),
    h("button.end", { onclick: () => tell() }, "Close")));
  if (document.hidden) document.title = "quorate";  // a hidden tab does not poll
  forgetUnwanted();
  askWhatIsDue();
}

onhashchange = () => {
  if (!$("views").contains(document.activeElement)) $("view").focus({ preventScroll: true });
  if (outcome?.tone == "ok") outcome = null;
  scrollTo(0, Math.min(scrollY, $("views").offsetTop));
  draw();
};
document.onvisibilitychange = draw;
setInterval(askWhatIsDue, 250);
draw();
