// API requests. Only visible data is polled, and each path independently: a slow one blocks no
// other and is polled less often. Every admin action needs confirmation.

const PAUSE_MS = 2000, PAUSE_MAX_MS = 10000, READ_S = 4, ORDER_S = 60, GRACE_S = 4;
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
  if (answer?.status == 401 && token == sessionStorage.token) locked = true;
  const problem = await answer?.json().catch(() => null);
  const error = new Error(problem?.detail ?? "The host does not respond.");
  throw Object.assign(error, { outcome: problem?.outcome ?? "unknown" });
}

/** Parse JSON, keeping long integers exact if the browser supports that. */
const parse = text => JSON.parse(text, (key, value, read) =>
  /^-?\d{16,}$/.test(read?.source) && !Number.isSafeInteger(value)
    ? JSON.rawJSON(read.source) : value);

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

/** A button for an admin action. `done(answer)` returns the success message. */
function order(label, { id, question, where, method = "POST", body = {}, done }) {
  async function onclick() {
    if (!confirm(question)) return;
    tell("active", `${label}: in progress…`);
    try {
      const sent = { method, body: method == "POST" ? JSON.stringify(body) : null };
      tell("ok", done(await (await ask(where, ORDER_S, sent)).json()));
    } catch (error) {
      const open = error.outcome != "not_applied";
      tell("critical", `${label} ${open ? "may or may not have been done; check before you retry"
        : "failed"}: ${error.message} (You confirmed: “${question}”)`);
    }
    for (const entry of answers.values()) entry.due = 0;
  }
  const disabled = known("overview").value.role == "read";
  return h(method == "DELETE" ? "button.wrong" : "button",
    { id, onclick, disabled, title: disabled && "This token is read-only." }, label);
}

function tell(tone, text) {
  outcome = text && { tone, text };
  draw();
}
