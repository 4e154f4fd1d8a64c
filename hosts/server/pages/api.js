// API requests. Only visible data is polled, and each path independently: a slow one blocks no
// other and is polled less often. Every admin action needs confirmation, and one that destroys or
// repeats work names the state that was shown, so that the cluster refuses it after a change.

const PAUSE_MS = 2000, PAUSE_MAX_MS = 10000, READ_S = 4, ORDER_S = 60, GRACE_S = 4, NOTICE_S = 8;
const ROLES = ["read", "application", "operate", "admin"];
const answers = new Map();  // path -> { value, error, at, due, asking, wanted, once }
const UTF8 = new TextEncoder();
let locked = false, outcome = null;

/** path`agents/${name}`; null for a name that a browser would resolve as "." or "..". */
const path = (texts, ...names) => names.some(name => /^\.\.?$/.test(name)) ? null
  : String.raw(texts, ...names.map(encodeURIComponent));

async function ask(where, seconds, more) {
  if (!where) throw new Error("A browser cannot request this name: use the `quorate` command.");
  const { token } = sessionStorage, headers = { "Request-Timeout": seconds };
  if (token) headers.Authorization = "Bearer " + String.fromCharCode(...UTF8.encode(token));
  if (more?.body) headers["Content-Type"] = "application/json";
  const signal = AbortSignal.timeout(1000 * (seconds + GRACE_S));
  const answer = await fetch("v1/" + where, { headers, signal, cache: "no-store", ...more })
    .catch(() => null);
  if (answer?.ok) return answer;
  // A browser does not send some malformed tokens, and the host cannot parse a request with others.
  const isMalformed = token && (/\p{Cc}/u.test(token) || where == "overview" && answer?.status == 400);
  if ((isMalformed || answer?.status == 401) && token == sessionStorage.token) locked = true;
  const problem = await answer?.json().catch(() => null);
  const error = new Error(problem?.detail ?? "The host does not respond.");
  throw Object.assign(error, { status: answer?.status, outcome: problem?.outcome ?? "unknown" });
}

/** Parse JSON, keeping long integers exact if the browser supports that. */
const parse = text => JSON.parse(text, (key, value, read) =>
  /^-?\d{16,}$/.test(read?.source) && !Number.isSafeInteger(value)
    ? JSON.rawJSON(read.source) : value);

/** A mapping arrives as `$map` if an object could not represent its keys. */
const entriesOf = mapping => mapping.$map ?? Object.entries(mapping);

/** Return the cache entry of a path. It is refreshed for as long as every render requests it. */
function known(where) {
  if (!answers.has(where)) answers.set(where, { due: 0 });
  return Object.assign(answers.get(where), { wanted: true });
}

function live(where, show) {
  const { value, error } = known(where);
  if (error) return h("p.wrong", sentence(capital(error.message)));
  return value ? show(value) : note("Loading…");
}

function forgetUnwanted() {
  for (const [where, entry] of answers) {
    if (!entry.wanted) answers.delete(where);
    entry.wanted = false;
  }
}

function askWhatIsDue() {
  if (locked || document.hidden) return;
  answers.forEach(async (entry, where) => {
    const began = performance.now();
    if (entry.asking || began < entry.due) return;
    Object.assign(entry, { asking: true, due: Infinity });
    try {
      entry.value = parse(await (await ask(where, READ_S)).text());
      Object.assign(entry, { error: null, at: Date.now() / 1000 });
    } catch (error) {
      entry.error = error;
    }
    const now = performance.now(), slow = where == "overview" ? 0 : 10 * (now - began);
    if (!entry.once)
      entry.due = Math.min(entry.due, now + Math.min(Math.max(PAUSE_MS, slow), PAUSE_MAX_MS));
    entry.asking = false;
    draw();
  });
}

/**
 * A button for an admin action that `needs` a role. `done(answer)` returns the success message,
 * and `later()` the message that replaces it once it is outdated.
 */
function order(label, { id, question, where, method = "POST", body = {}, needs = "application", done, later }) {
  async function onclick() {
    if (!confirm(visible(question))) return;
    tell("active", `${label}: in progress…`);
    try {
      const sent = { method, body: method == "POST" ? JSON.stringify(body) : null };
      tell("ok", done(await (await ask(where, ORDER_S, sent)).json()), later);
    } catch (error) {
      const open = error.outcome != "not_applied";
      tell("critical", `${label} ${open ? "may or may not have been done; check before you retry"
        : [404, 409].includes(error.status) ? "was refused" : "failed"}: ${error.message}\n`
        + `You confirmed: “${question.split("\n")[0]}”`);
    }
    for (const entry of answers.values()) entry.due = 0;
  }
  const { role } = known("overview").value, disabled = ROLES.indexOf(role) < ROLES.indexOf(needs);
  const title = disabled && `This needs the role “${needs}”, and the token has the role “${role}”.`;
  return h(method == "DELETE" ? "button.wrong" : "button",
    { id, onclick, disabled, title }, label);
}

/** Show a notice. A success disappears by itself, and a failure stays until it is closed. */
function tell(tone, text, later) {
  const told = outcome = text && { tone, text, later };
  if (tone == "ok") setTimeout(() => outcome == told && tell(), 1000 * NOTICE_S);
  draw();
}
