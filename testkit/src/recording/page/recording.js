// Parses the recording, links related events, and computes the state of the nodes at any event.

const [header, ...events] = document.getElementById("recording").textContent.trim().split("\n").map((line) => JSON.parse(line));
const NODES = header.nodes;
const violation = events.findLast((event) => event.kind === "violation");
const first = header.from ?? events[0]?.at ?? 0;
const last = Math.max(events.at(-1)?.at ?? 0, first + 1);
/** The whole time range, with a margin. */
const whole = { from: first - (last - first) * 0.04, to: last + (last - first) * 0.04 };

/** Shortens the debug text of a message: `Message { term: t4, body: X { n: Index(7), m: None } }` becomes `X { n: 7 }, term t4`. */
function plain(text) {
  let short = text.includes("(") ? text.replaceAll(/\b[A-Z]\w*\((\w+)\)/g, "$1") : text;
  if (short.includes(": None")) short = short.replaceAll(/(, )?\b\w+: None\b/g, "").replaceAll(/(, )?\b\w+: \w+ \{\s*\}/g, "");
  return short.replace(/^Message \{ (\w+): ([^,]+), body: (.*) \}$/, "$3, $1 $2");
}

// A send, a write or a request has the same id as the events that complete it.
const begun = new Map();
const BEGINS = { receive: "send", drop: "send", durable: "write", answer: "request" };
events.forEach((event, i) => {
  event.i = i;
  if (event.kind === "send") event.text = plain(event.text ?? "");
  const begins = BEGINS[event.kind];
  const whose = (begins ?? event.kind) === "write" ? event.node : "";
  if (event.id === undefined) return;
  if (begins) {
    event.begin = begun.get(`${begins} ${whose} ${event.id}`);
    event.begin?.ends.push(event);
  } else {
    event.ends = [];
    begun.set(`${event.kind} ${whose} ${event.id}`, event);
  }
});

/** Returns the position of the first event at or after this time. */
function placeOf(at) {
  let [low, high] = [0, events.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (events[middle].at < at) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** For each node, the periods in which its role, its term and its running state did not change. */
const stretches = new Map(NODES.map((node) => [node, []]));
const partitions = [];
for (const event of events) {
  if (event.kind === "partition" || event.kind === "heal") {
    const open = partitions.at(-1);
    if (open && open.to === undefined) open.to = event.at;
    if (event.kind === "partition") partitions.push({ from: event.at, event });
  }
  const own = stretches.get(event.node);
  if (!own || !["role", "stop", "start"].includes(event.kind)) continue;
  const before = own.at(-1);
  const role = event.kind === "stop" ? "down" : event.role ?? (before?.role === "down" ? "starting" : before?.role);
  if (before && before.role === role && before.term === event.term) continue;
  if (before) before.to = event.at;
  own.push({ from: event.at, to: last, role, term: event.term });
}

/** Returns the state of each node right after the event at this position. */
function standingAt(place) {
  const standing = new Map(NODES.map((node) => [node, {}]));
  const fields = new Set(["role", "term", "log", "commit", "applied"]);
  let missing = NODES.length * fields.size;
  const know = (node, field, value) => {
    const own = standing.get(node);
    if (!own || value === undefined || field in own) return;
    own[field] = value;
    missing -= 1;
  };
  for (let i = place; i >= 0 && missing > 0; i -= 1) {
    const { kind, node, role, term, last: upto } = events[i];
    if (kind === "stop") know(node, "role", "down");
    if (kind === "role" || kind === "start") {
      know(node, "role", role ?? "starting");
      know(node, "term", term);
    }
    if (kind === "write") know(node, "log", upto);
    if (kind === "commit") know(node, "commit", upto);
    if (kind === "apply" || (kind === "snapshot" && events[i].text === "restored")) know(node, "applied", upto);
  }
  return standing;
}

/** Returns whether an event concerns a log entry. */
function concerns(event, entry) {
  const about = event.last === undefined && event.begin ? event.begin : event;
  return about.last !== undefined && (about.first ?? about.last) <= entry && entry <= about.last;
}

/** Marks the events that happened before an event: earlier events of its node, and events of other nodes before they sent that node a message. */
function causesOf(event) {
  const causes = new Uint8Array(events.length);
  const nodes = new Set(event.node === undefined ? NODES : [event.node]);
  const messages = new Set();
  for (let i = event.i; i >= 0; i -= 1) {
    const it = events[i];
    if (it.kind === "send" && messages.has(it.id)) nodes.add(it.node);
    const is_cause = it.node === undefined || (nodes.has(it.node) && !(it.kind === "drop"));
    if (!is_cause) continue;
    causes[i] = 1;
    if (it.kind === "receive") messages.add(it.id);
  }
  return causes;
}

/** Formats a time in seconds. */
function clock(at) {
  const micros = String(Math.floor(at % 1e6)).padStart(6, "0");
  return `${Math.floor(at / 1e6)}.${micros} s`;
}

/** Formats a duration. */
function lasting(micros) {
  if (micros < 1000) return `${micros} µs`;
  return micros < 1e6 ? `${(micros / 1000).toFixed(1)} ms` : `${(micros / 1e6).toFixed(2)} s`;
}

/** Returns the type of a message, such as `RequestVote`. */
function nameOf(send) {
  const names = (send.text ?? "").match(/[A-Z]\w+/g) ?? [];
  return names[0] ?? "message";
}

/** Returns the round of a term such as `4.2`, which is `round.node`. */
const roundOf = (term) => Number.parseInt(term ?? "0", 10) || 0;

// Okabe and Ito's palette, which colour-blind readers can distinguish. Neighbouring colours differ most.
const COLOURS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442"];
const colourOf = (term) => (roundOf(term) ? COLOURS[(roundOf(term) - 1) % COLOURS.length] : "#8a94a0");
const inkOn = (term) => (["#0072b2"].includes(colourOf(term)) ? "#ffffff" : "#000000");
