// Filters, and keyboard and pointer input.

const KINDS = {
  messages: ["send", "receive", "drop"],
  roles: ["role"],
  faults: ["start", "stop", "pause", "partition", "heal", "link", "fault"],
  writes: ["write", "durable"],
  commits: ["commit"],
  applied: ["apply"],
  snapshots: ["snapshot"],
  requests: ["request", "answer"],
  notes: ["note"],
};
const groupOf = Object.fromEntries(Object.entries(KINDS).flatMap(([group, kinds]) => kinds.map((kind) => [kind, group])));
const hidden = { kinds: new Set(), nodes: new Set(), entry: 0, text: "", causes: undefined };

/** Returns whether an event passes the filters. `filter` stores the result in each event. */
function passes(event) {
  if (event.kind === "violation") return true;
  if (hidden.kinds.has(groupOf[event.kind]) || hidden.nodes.has(event.node) || hidden.nodes.has(event.peer)) return false;
  if (hidden.causes && !hidden.causes[event.i]) return false;
  if (hidden.entry && !concerns(event, hidden.entry)) return false;
  return !hidden.text || wordsOf(event).toLowerCase().includes(hidden.text);
}

function filter() {
  for (const event of events) event.shown = passes(event);
  listed = events.filter((event) => event.shown);
  const all = listed.length === events.length ? "" : ` of ${events.length.toLocaleString("en")}`;
  document.getElementById("count").textContent = `${listed.length.toLocaleString("en")}${all} events`;
  if (view.chosen) list.scrollTop = rowOf(view.chosen) * ROW - list.clientHeight / 2;
  fillRows();
  redraw();
}

/** Returns a button that toggles a filter. */
function chip(text, set, what) {
  const made = element("button", text, { className: "chip" });
  const show = () => made.setAttribute("aria-pressed", String(!set.has(what)));
  made.onclick = () => {
    if (!set.delete(what)) set.add(what);
    show();
    filter();
  };
  show();
  return made;
}

function zoom(by, around = view.chosen?.at ?? (view.from + view.to) / 2) {
  const middle = Math.min(Math.max(around, view.from), view.to);
  look(middle - (middle - view.from) * by, middle + (view.to - middle) * by);
}

function step(by) {
  if (!view.chosen) return choose(listed[rowOf({ i: placeOf(view.from) })]);
  const row = rowOf(view.chosen);
  const is_listed = listed[row] === view.chosen;
  return choose(listed[by > 0 && !is_listed ? row : row + by]);
}

function onKey(event) {
  if (event.ctrlKey || event.altKey || event.metaKey) return;
  const page = Math.max(1, Math.floor(list.clientHeight / ROW) - 1);
  const acts = {
    ArrowLeft: () => step(-1), ArrowUp: () => step(-1), ArrowRight: () => step(1), ArrowDown: () => step(1),
    PageUp: () => choose(listed[Math.max(0, rowOf(view.chosen ?? events[0]) - page)]),
    PageDown: () => choose(listed[Math.min(listed.length - 1, rowOf(view.chosen ?? events[0]) + page)]),
    Home: () => choose(listed[0]), End: () => choose(listed.at(-1)),
    "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2), 0: () => look(whole.from, whole.to),
  };
  if (!acts[event.key]) return;
  event.preventDefault();
  acts[event.key]();
}

/** Returns the event whose mark or line is nearest to a point on the timeline. */
function nearest(x, y) {
  const lanes = lanesOf(shownNodes());
  let [found, distance] = [undefined, 14];
  const offer = (event, far) => {
    if (far < distance) [found, distance] = [event, far];
  };
  const reach = 14 / scaleOf(timeline);
  const at = view.from + x / scaleOf(timeline);
  for (let i = placeOf(at - reach); i < placeOf(at + reach + 1); i += 1) {
    const event = events[i];
    if (["send", "receive", "drop", "apply"].includes(event.kind) || !event.shown) continue;
    const lane = event.node === undefined ? 25 : lanes.get(event.node) + awayOf(event);
    offer(event, Math.hypot(xOf(event.at) - x, lane - y));
  }
  for (const [send, arrival] of messagesOf(placeOf(at - LONGEST - reach), placeOf(at + reach + 1), MESSAGES_MAX)) {
    const line = lineOf(send, arrival, lanes);
    if (line) offer(send, 2 + distanceTo(line, x, y));
  }
  return found ?? events[Math.max(0, placeOf(at) - 1)];
}

function distanceTo([x1, y1, x2, y2], x, y) {
  const [dx, dy] = [x2 - x1, y2 - y1];
  const along = Math.min(1, Math.max(0, ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy || 1)));
  return Math.hypot(x1 + along * dx - x, y1 + along * dy - y);
}

/** Pans the timeline with 1 finger or the mouse, and zooms with 2 fingers. */
function followFingers() {
  const fingers = new Map();
  let moved = 0;
  timeline.onpointerdown = (event) => {
    fingers.set(event.pointerId, event.offsetX);
    timeline.setPointerCapture(event.pointerId);
    if (fingers.size === 1) moved = 0;
  };
  timeline.onpointermove = (event) => {
    const before = fingers.get(event.pointerId);
    if (before === undefined) return;
    const scale = scaleOf(timeline);
    moved += Math.abs(event.offsetX - before);
    fingers.set(event.pointerId, event.offsetX);
    const other = [...fingers].find(([id]) => id !== event.pointerId)?.[1];
    if (other !== undefined) {
      const by = Math.max(8, Math.abs(before - other)) / Math.max(8, Math.abs(event.offsetX - other));
      zoom(by, view.from + other / scale);
    } else if (moved > 4) {
      look(view.from - (event.offsetX - before) / scale, view.to - (event.offsetX - before) / scale);
    }
  };
  timeline.onpointerup = (event) => {
    if (fingers.delete(event.pointerId) && moved <= 4) choose(nearest(event.offsetX, event.offsetY));
  };
  timeline.onpointercancel = (event) => fingers.delete(event.pointerId);
  timeline.addEventListener("wheel", (event) => {
    if (!event.ctrlKey && !event.shiftKey && Math.abs(event.deltaX) < Math.abs(event.deltaY)) {
      event.preventDefault();
      zoom(event.deltaY > 0 ? 1.25 : 0.8, view.from + event.offsetX / scaleOf(timeline));
    } else if (event.deltaX) {
      event.preventDefault();
      look(view.from + event.deltaX / scaleOf(timeline), view.to + event.deltaX / scaleOf(timeline));
    }
  }, { passive: false });
  const scrub = (event) => {
    const middle = whole.from + (event.offsetX / overview.clientWidth) * (whole.to - whole.from);
    const half = (view.to - view.from) / 2;
    look(middle - half, middle + half);
  };
  overview.onpointerdown = (event) => {
    overview.setPointerCapture(event.pointerId);
    scrub(event);
  };
  overview.onpointermove = (event) => event.buttons && scrub(event);
}

/** Number of events in view when the page opens at a violation. Fewer are shown if there is a long gap between them. */
const [OPENS_WITH, OPENS_WITH_MIN] = [60, 20];

function goToViolation() {
  let place = violation.i;
  for (let count = 0; place > 0 && count < OPENS_WITH; count += 1) {
    const [silence, seen] = [events[place].at - events[place - 1].at, violation.at - events[place].at];
    if (count >= OPENS_WITH_MIN && silence > 5 * seen) break;
    place -= 1;
  }
  const from = Math.min(events[place].at, violation.at - 10);
  look(from, violation.at + (violation.at - from) * 0.08);
  choose(violation);
}

function tellViolation() {
  const [rule, ...seen] = violation.text.split(": ");
  document.getElementById("rule").textContent = `Broken rule: ${rule}`;
  document.getElementById("seen").textContent = seen.join(": ");
  document.getElementById("violation").hidden = false;
  document.getElementById("to-violation").onclick = goToViolation;
  const causes = document.getElementById("causes");
  causes.onclick = () => {
    hidden.causes = hidden.causes ? undefined : causesOf(violation);
    causes.setAttribute("aria-pressed", String(hidden.causes !== undefined));
    filter();
  };
  const follow = entriesIn(violation.text).map((entry) => {
    const button = element("button", `Follow entry ${entry}`);
    button.onclick = () => followEntry(entry);
    return button;
  });
  document.getElementById("entries").replaceChildren(...follow);
}

/** Shows only the events that concern an entry. 0 shows all events. */
function followEntry(entry) {
  hidden.entry = entry;
  document.getElementById("entry").value = entry || "";
  filter();
}

function open() {
  document.title = document.getElementById("title").textContent = header.title || "Recording";
  const left_out = header.left_out ? ` Only the end was kept: ${header.left_out.toLocaleString("en")} earlier events are left out.` : "";
  document.getElementById("summary").textContent =
    `${NODES.length} node${NODES.length === 1 ? "" : "s"}, ${events.length.toLocaleString("en")} events in ${lasting(last - first)}.${left_out}`;
  const command = document.getElementById("command");
  command.hidden = !header.command;
  command.querySelector("code").textContent = header.command ?? "";
  const present = Object.keys(KINDS).filter((group) => events.some((event) => groupOf[event.kind] === group));
  document.getElementById("kinds").replaceChildren(...present.map((group) => chip(group, hidden.kinds, group)));
  document.getElementById("nodes").replaceChildren(...NODES.map((node) => chip(`node ${node}`, hidden.nodes, node)));
  document.getElementById("entry").oninput = (event) => followEntry(Number(event.target.value) || 0);
  document.getElementById("find").oninput = (event) => {
    hidden.text = event.target.value.toLowerCase();
    filter();
  };
  document.getElementById("closer").onclick = () => zoom(0.5);
  document.getElementById("farther").onclick = () => zoom(2);
  document.getElementById("whole").onclick = () => look(whole.from, whole.to);
  timeline.onkeydown = list.onkeydown = onKey;
  list.onscroll = fillRows;
  window.onresize = () => {
    fillRows();
    redraw();
  };
  matchMedia("(prefers-color-scheme: dark)").onchange = redraw;
  followFingers();
  filter();
  draw();
  if (violation) {
    tellViolation();
    goToViolation();
  } else {
    choose(events.find((event) => event.role === "leader") ?? events[0]);
  }
}

open();
