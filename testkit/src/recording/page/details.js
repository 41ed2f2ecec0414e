// The list of events, and the details of the selected event.

const ROW = 24;
const list = document.getElementById("events");
const rows = document.getElementById("rows");
/** The events that pass the filters, in order. */
let listed = [];

/** Returns an element with this text. The text is never parsed as HTML. */
function element(name, text, of = {}) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  return Object.assign(made, of);
}

/** Returns the description of an event, including details from the send, write or request that it belongs to. */
function wordsOf(event) {
  const entries = event.last === undefined ? "" : event.first === undefined ? `entry ${event.last}` : `entries ${event.first} to ${event.last}`;
  const begin = event.begin;
  const text = event.text ?? "";
  switch (event.kind) {
    case "role": return `${event.role}${roundOf(event.term) ? ` at ${event.term}` : ""}${text && `; ${text}`}`;
    case "send": return `→ node ${event.peer}: ${text}${entries && ` with ${entries}`}`;
    case "receive": return `← node ${event.peer}: ${begin ? wordsOf(begin).replace(/^→ node \d+: /, "") : "a message sent earlier"}`;
    case "drop": return `→ node ${event.peer}, not delivered: ${text}: ${begin?.text ?? ""}`;
    case "write": return `writes ${[entries && `${entries} of ${event.term}`, text].filter(Boolean).join("; ") || "how far it has committed"}`;
    case "durable": return `is durable: ${begin ? wordsOf(begin).replace(/^writes /, "") : "an earlier write"}`;
    case "commit": return `knows as committed: ${entries}`;
    case "apply": return `applies ${entries}`;
    case "snapshot": return `snapshot of all up to entry ${event.last} ${text}`;
    case "request": return `is asked: ${text}`;
    case "answer": return `answers: ${text}${begin?.text ? ` (${begin.text})` : ""}`;
    default: return text;
  }
}

const whoOf = (event) => (event.node === undefined ? "all" : `node ${event.node}`);

/** Renders the visible rows. */
function fillRows() {
  rows.style.height = `${listed.length * ROW}px`;
  const begin = Math.max(0, Math.floor(list.scrollTop / ROW) - 5);
  const end = Math.min(listed.length, begin + Math.ceil(list.clientHeight / ROW) + 10);
  rows.replaceChildren(...listed.slice(begin, end).map((event, i) => {
    const row = element("div", undefined, { className: event.kind === "violation" ? "row bad" : "row", id: `event-${event.i}` });
    row.setAttribute("role", "option");
    row.setAttribute("aria-selected", String(event === view.chosen));
    row.setAttribute("aria-setsize", String(listed.length));
    row.setAttribute("aria-posinset", String(begin + i + 1));
    row.style.top = `${(begin + i) * ROW}px`;
    row.append(element("span", clock(event.at), { className: "time" }), element("span", whoOf(event), { className: "who" }), wordsOf(event));
    row.title = wordsOf(event);
    row.onclick = () => choose(event);
    return row;
  }));
  if (view.chosen) list.setAttribute("aria-activedescendant", `event-${view.chosen.i}`);
}

/** Returns the row of the first listed event that is not before this event. */
function rowOf(event) {
  let [low, high] = [0, listed.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (listed[middle].i < event.i) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Selects an event, and shows it in the details and on the timeline. */
function choose(event) {
  if (!event) return;
  view.chosen = event;
  const top = rowOf(event) * ROW;
  if (top < list.scrollTop || top + ROW > list.scrollTop + list.clientHeight) list.scrollTop = top - list.clientHeight / 2;
  fillRows();
  describe(event);
  const length = view.to - view.from;
  const is_in_sight = view.from + length * 0.03 <= event.at && event.at <= view.to - length * 0.03;
  if (is_in_sight) redraw();
  else look(event.at - length / 2, event.at + length / 2);
}

/** Returns a button that selects another event. */
function linkTo(event, text) {
  const link = element("button", text ?? `${clock(event.at)} ${whoOf(event)} ${wordsOf(event)}`, { className: "link" });
  link.onclick = () => choose(event);
  return link;
}

function item(...parts) {
  const made = element("li");
  made.append(...parts);
  return made;
}

const ENDS = { receive: "arrived", drop: "was lost", durable: "was durable", answer: "was answered" };

function describe(event) {
  document.getElementById("now").textContent = `${clock(event.at)}, ${whoOf(event)}: ${event.kind}`;
  document.getElementById("words").textContent = wordsOf(event);
  const related = [];
  const begin = event.begin;
  if (begin) related.push(item(linkTo(begin, `begun ${lasting(event.at - begin.at)} before`)));
  for (const end of event.ends ?? []) related.push(item(linkTo(end, `${ENDS[end.kind]} ${lasting(end.at - event.at)} later`)));
  if (event.ends?.length === 0) related.push(item("nothing came of it before the recording ends"));
  document.getElementById("related").replaceChildren(...related);
  tellStanding(event);
  const before = document.getElementById("before-it");
  before.replaceChildren();
  if (event.kind === "violation") {
    const steps = element("ol");
    steps.append(...storyOf(event).map((it) => item(linkTo(it))));
    before.append(element("h3", "What led to it, the latest first"), steps);
  }
}

const COLUMNS = { role: "role", term: "term", log: "written", commit: "committed", applied: "applied" };

function tellStanding(event) {
  const standing = [...standingAt(event.i)];
  const known = Object.keys(COLUMNS).filter((column) => standing.some(([, own]) => own[column] !== undefined));
  const table = element("table");
  const head = table.insertRow();
  head.append(element("th", ""), ...known.map((column) => element("th", COLUMNS[column])));
  for (const [node, own] of standing) {
    const row = table.insertRow();
    row.insertCell().textContent = `node ${node}`;
    for (const column of known) {
      const cell = row.insertCell();
      if (column === "term" && roundOf(own.term)) {
        const badge = element("span", own.term, { className: "term" });
        Object.assign(badge.style, { background: colourOf(own.term), color: inkOn(own.term) });
        cell.append(badge);
      } else {
        cell.textContent = column === "term" ? "–" : own[column] ?? "–";
      }
    }
  }
  document.getElementById("standing").replaceChildren(table);
}

/** Returns the entry indexes that a text mentions. */
const entriesIn = (text) => [...new Set([...text.matchAll(/(?:entry|slot|index|counts on) #?(\d+)/gi)].map((found) => Number(found[1])))].slice(0, 3);

/** Maximum number of causes shown for an event, and the number of most recent causes that are shown whatever their kind. */
const [STEPS_MAX, LAST_STEPS] = [20, 10];

/** Returns whether an event is a periodic message, which seldom matters. */
const is_routine = (it) => /^(Clocks|Version|Form|Members)\b/.test((it.kind === "receive" ? it.begin?.text : it.text) ?? "");

/** Returns the causes to show for an event: the most recent causes, and earlier starts, stops, role changes, faults, and events about the entries that it mentions. */
function storyOf(event) {
  const [causes, entries, steps] = [causesOf(event), entriesIn(event.text), []];
  const always = ["role", "stop", "start", "partition", "heal", "fault", "pause", "snapshot"];
  for (let i = event.i - 1; i >= 0 && steps.length < STEPS_MAX; i -= 1) {
    const it = events[i];
    const is_of_entries = ["write", "durable", "commit", "apply", "send"].includes(it.kind) && entries.some((entry) => concerns(it, entry));
    // A violation also depends on other nodes' logs, so a recent truncation is shown even if no message links it to the event.
    const removes = it.kind === "write" && event.i - i < 100 && it.text?.includes("removes");
    if (removes || (causes[i] && ((steps.length < LAST_STEPS && !is_routine(it)) || always.includes(it.kind) || is_of_entries))) steps.push(it);
  }
  return steps;
}
