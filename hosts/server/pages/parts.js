// Shared building blocks. Strings become text nodes, never markup. Each render rebuilds the view
// and patches only the differences, which preserves focus, selection, input and open details.
"use strict";

const $ = id => document.getElementById(id);
const HANDLERS = ["onclick", "oninput", "onsubmit", "onkeydown", "onblur", "onpointermove",
  "onpointerleave"];

/** h("a.faint", { href }, ...children); the attributes are optional. */
function h(name, ...children) {
  const [tag, ...classes] = name.split("."), node = document.createElement(tag);
  if (classes.length) node.className = classes.join(" ");
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes))
    if (HANDLERS.includes(key)) node[key] = value;
    else if (value != null && value !== false) setAttribute(node, key, value);
  node.append(...children.flat(Infinity).filter(one => one || one === 0)
    .map(one => typeof one == "string" ? visible(one) : one));
  return node;
}

/** Escape the characters that are invisible or that reorder text, except tabs and line breaks. */
const visible = text => text.replace(/(?![\t\n]|\r\n)[\p{Cc}\p{Bidi_Control}]/gu,
  one => "\\u" + one.charCodeAt(0).toString(16).padStart(4, "0"));

function setAttribute(node, name, value) {
  if (name == "style") node.style.cssText = value;  // the CSP forbids the style attribute
  else node.setAttribute(name, value);
}

/** A child with an ID keeps its node, and so its state, when siblings come and go before it. */
function patch(shown, wanted) {
  const children = [...wanted.childNodes];
  const idsOf = nodes => new Set([...nodes].map(node => node.id).filter(Boolean));
  const had = idsOf(shown.childNodes), coming = idsOf(children);
  children.forEach((next, at) => {
    let old = shown.childNodes[at];
    for (; old && had.has(next.id) && old.id != next.id; old = shown.childNodes[at]) {
      had.delete(old.id);
      old.remove();
    }
    coming.delete(next.id);
    if (!old) return shown.append(next);
    if (old.id != next.id && coming.has(old.id)) return old.before(next);
    had.delete(old.id);
    if (old.nodeName != next.nodeName || old.id != next.id) return old.replaceWith(next);
    if (old instanceof Text) return old.data == next.data || (old.data = next.data);
    for (const name of old.getAttributeNames())
      if (name != "open" && !next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes)
      if (name != "open" && old.getAttribute(name) !== value) setAttribute(old, name, value);
    for (const name of HANDLERS) old[name] = next[name];
    const { value } = next;
    patch(old, next);
    if (old.oninput && old.value != value) old.value = value;
  });
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
}

const fill = (id, ...children) => patch($(id), h("div", children));

// --- words and numbers ---------------------------------------------------------------------------

const NONE = "–";
const sum = (rows, of) => rows.reduce((total, row) => total + (of(row) ?? 0), 0);
const shown = value => typeof value == "number" ? value.toLocaleString("en") : value ?? NONE;
const count = (number, thing) => `${shown(number)} ${thing}${number == 1 ? "" : "s"}`;
const rounded = number => shown(number < 10 ? +number.toPrecision(2) : Math.round(number));
const percent = part => Math.round(100 * part) + " %";
const capital = text => text.charAt(0).toUpperCase() + text.slice(1);
const sentence = text => text.split("`").map((part, at) => at % 2 ? h("code", part) : part);

const inUnits = units => value => {
  if (value == null) return NONE;
  const [name, size] = Object.entries(units).findLast(([, size], at) => !at || value >= size);
  return `${rounded(value / size)}\u00a0${name}`;
};
const bytes = inUnits({ B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 });
const span = inUnits({ ms: 0.001, s: 1, min: 60, h: 3600, d: 86400 });

function time(seconds) {
  const at = new Date(seconds * 1000), today = at.toDateString() == new Date().toDateString();
  return h("time", { title: at }, today ? at.toLocaleTimeString() : at.toLocaleString());
}

/** Show a message. The rest of a long one is collapsed. */
function foldedText(text) {
  const SHORT = 300;
  return text.length <= SHORT ? text : [text.slice(0, SHORT) + "…",
    h("details.fold", h("summary", "More of the message"), "…" + text.slice(SHORT))];
}

/** Show an application value. A long one is collapsed. */
function json(value) {
  const text = JSON.stringify(value ?? null);
  const SHORT = 160, LONG = 20000;
  if (text.length <= SHORT) return h("code", text);
  return h("details", h("summary", h("code", text.slice(0, SHORT)), h("span.more-follows", "…")),
    h("code", text.slice(SHORT, LONG)),
    text.length > LONG && note(`And ${count(text.length - LONG, "more character")}.`));
}

// --- navigation state, kept entirely in the URL --------------------------------------------------

function here() {
  const [, view, query] = location.hash.match(/^#\/(\w*)\??(.*)/) ?? [];
  const fields = text => Object.fromEntries(new URLSearchParams(text));
  if (view == null && location.pathname.endsWith("/runs"))
    return { ...fields("run=" + location.hash.slice(1)), view: "runs" };
  return { ...fields(query), view: Object.hasOwn(VIEWS, view) ? view : "cluster" };
}

function query(fields) {
  const given = Object.entries(fields).filter(([, value]) => value);
  return given.length ? "?" + new URLSearchParams(given) : "";
}

const address = ({ view, ...fields }) => `#/${view}${query(fields)}`;
const link = (text, place) => h("a", { href: address(place) }, text);

function narrow(fields) {
  history.replaceState(null, "", address({ ...here(), ...fields }));
  draw();
}

/** Change a filter. A cursor is valid only with its filter, so the lists return to their start. */
const refilter = fields => narrow({ after: "", elections: "", shards: "", ...fields });

function filter(label, id, choices) {
  const value = here()[id] ?? "", oninput = event => refilter({ [id]: event.target.value });
  if (!choices) return h("label", label, h("input", { id, value, oninput, type: "search" }));
  return h("label", label, h("select", { id, oninput }, [...new Set(["", ...choices, value])].map(
    one => h("option", { value: one, selected: one == value }, one || "any"))));
}

const PAGE_ROWS = 50;
function pager(next, field = "after") {
  const turn = to => ({ currentTarget }) => {
    const list = currentTarget.closest("section");
    if (list?.getBoundingClientRect().top < 0) list.scrollIntoView();
    narrow({ [field]: to });
  };
  return row(here()[field] && h("button", { onclick: turn("") }, "First page"),
    next && h("button", { onclick: turn(next) }, "Next page"));
}

// --- blocks --------------------------------------------------------------------------------------

const TONES = {
  ok: ["ok", "done", "active", "placed", "healed", "complete"],
  active: ["leader", "running", "waiting", "starting", "migrating"],
  plain: ["voter", "learner", "cancelled", "unknown", "drained", "passive"],
  critical: ["down", "no answer", "cut off", "disk full", "out of service", "no quorum",
    "split brain", "failed", "error"],
};
const toneOf = word => Object.keys(TONES).find(tone => TONES[tone].includes(word)) ?? "warning";
const badge = word => h("span.badge." + toneOf(word), word);
const note = (...text) => h("p.faint", text);
const row = (...parts) => h("div.row", parts);
const pair = (...cards) => h("div.pair", cards);
const card = (title, ...parts) => h("section", h("h2", title), parts);
const remark = text => [" ", h("small", text)];

const facts = named => h("dl.facts", Object.entries(named).map(
  ([name, value]) => value != null && value !== false && [h("dt", name), h("dd", shown(value))]));

/** Headline figures. Those named in `alarming` are highlighted unless they are 0. */
const figures = (named, alarming = []) => h("dl.figures", Object.entries(named).map(
  ([name, value]) => h("div", h("dt", name),
    h(value && alarming.includes(name) ? "dd.warning" : "dd", shown(value)))));

const gauge = (part, text = percent(part)) =>
  h("span.gauge." + (part < 0.9 ? "active" : "warning"), text,
    h("i", { style: `--part: ${Math.round(100 * part)}%` }));

/** On a phone each row of a table with many columns becomes a paragraph. A row may have an `id`. */
function table(heads, rows, empty, id) {
  if (!rows.length) return h("p.faint", { id }, empty);
  return h("div.scrolls", h(heads.length > 4 ? "table.wide" : "table",
    h("thead", h("tr", heads.map(head => h("th", { scope: "col" }, head)))),
    h("tbody", { id }, rows.map(cells => h("tr", { id: cells.id },
      cells.map((cell, at) => h("td", { "data-head": heads[at] }, shown(cell))))))));
}

/** Return the upper bound of the histogram bucket that contains the quantile `part`. */
function within(histograms, part) {
  const calls = sum(histograms, one => one.calls);
  if (!calls) return null;
  const bound = boundsOf(histograms).find(bound => upTo(histograms, bound) >= part * calls);
  return bound ? span(+bound) : "hours";
}
const boundsOf = ([one]) => Object.keys(one.buckets).filter(isFinite).sort((a, b) => a - b);
const upTo = (histograms, bound) => sum(histograms, one => one.buckets[bound]);
