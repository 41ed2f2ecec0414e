// The timeline: a lane for each node, with messages between the lanes. An overview of the whole recording is drawn below it.

const timeline = document.getElementById("timeline");
const overview = document.getElementById("overview");
/** The visible time range, and the selected event. */
const view = { ...whole, chosen: undefined };
/** Maximum number of messages in view. Beyond it no message is drawn, because the lines would be indistinguishable. */
const MESSAGES_MAX = 2000;
const TOP = 34;
/** Minimum height of a lane: enough for its name, its band and 2 rows of marks. Lanes are higher if there are few nodes. */
const laneHeight = () => Math.min(84, Math.max(58, (window.innerHeight * 0.36 - TOP) / shownNodes().length));
/** Distance from the top of a lane to its band. */
const BAND = 28;
const lanesOf = (nodes) => new Map(nodes.map((node, i) => [node, TOP + i * laneHeight() + BAND]));

const shownNodes = () => NODES.filter((node) => !hidden.nodes.has(node));
const scaleOf = (canvas) => canvas.clientWidth / (view.to - view.from);
const xOf = (at) => (at - view.from) * scaleOf(timeline);

/** Resizes the canvas to its displayed size, and clears it. */
function paper(canvas) {
  const [width, height, density] = [canvas.clientWidth, canvas.clientHeight, window.devicePixelRatio || 1];
  canvas.width = Math.round(width * density);
  canvas.height = Math.round(height * density);
  const to = canvas.getContext("2d");
  to.scale(density, density);
  to.font = "12px system-ui, sans-serif";
  to.textBaseline = "middle";
  const style = getComputedStyle(document.documentElement);
  const known = {};
  const colour = (name) => (known[name] ??= style.getPropertyValue(`--${name}`).trim());
  return { to, width, height, colour };
}

const SIGNS = { commit: "▲ commit", durable: "■ durable", write: "□ written", snapshot: "◆ snapshot", stop: "× stopped", drop: "× lost", request: "● request", answer: "○ answer", note: "● note" };
const LEGEND = `Leaders have a thick band, candidates a striped one. ${Object.keys(SIGNS).filter((kind) => events.some((event) => event.kind === kind)).map((kind) => SIGNS[kind]).join(", ")}.`;

function draw() {
  const nodes = shownNodes();
  timeline.style.height = `${TOP + nodes.length * laneHeight() + 4}px`;
  const sheet = paper(timeline);
  const lanes = lanesOf(nodes);
  drawPartitions(sheet);
  drawAxis(sheet);
  const standing = view.chosen && standingAt(view.chosen.i);
  for (const [node, y] of lanes) drawLane(sheet, node, y);
  const [begin, end] = [placeOf(view.from - LONGEST), placeOf(view.to + 1)];
  const drawn = drawMessages(sheet, lanes, begin, end);
  drawMarks(sheet, lanes, placeOf(view.from), end);
  for (const [node, y] of lanes) drawName(sheet, node, y, standing?.get(node));
  if (view.chosen) drawChosen(sheet, lanes);
  document.getElementById("legend").textContent = `${drawn}${LEGEND}`;
  drawOverview();
}

/** The longest delay of a message. It is needed to draw messages that were sent before the visible range. */
const LONGEST = Math.min(2e6, events.reduce((most, it) => (it.kind === "receive" && it.begin ? Math.max(most, it.at - it.begin.at) : most), 0));

function drawPartitions({ to, height, colour }) {
  for (const { from, to: end = last, event } of partitions) {
    if (end < view.from || from > view.to || !event.shown) continue;
    const x = Math.max(0, xOf(from));
    to.fillStyle = colour("cut");
    to.fillRect(x, 16, Math.max(1, xOf(end) - x), height);
    to.fillStyle = colour("bad");
    to.fillRect(x, 16, 1, height);
    to.fillText(clipped(to, event.text.replace(/^the network falls apart: /, ""), xOf(end) - x - 8), x + 4, 25);
  }
}

/** Truncates a text to the available width. */
function clipped(to, text, width) {
  if (width < 50) return "";
  let fits = text;
  while (fits && to.measureText(fits).width > width) fits = fits.slice(0, Math.floor(fits.length * 0.8));
  return fits === text ? text : `${fits.slice(0, -1)}…`;
}

function drawAxis({ to, width, height, colour }) {
  const about = (view.to - view.from) / Math.max(2, width / 130);
  const power = 10 ** Math.floor(Math.log10(about));
  const step = Math.max(1, [1, 2, 5, 10].map((by) => by * power).find((by) => by >= about));
  to.strokeStyle = colour("line");
  to.fillStyle = colour("quiet");
  for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
    const x = Math.round(xOf(at)) + 0.5;
    to.beginPath();
    to.moveTo(x, 16);
    to.lineTo(x, height);
    to.stroke();
    const text = `${Number((at / 1e6).toFixed(6))} s`;
    to.fillText(text, Math.min(x + 3, width - to.measureText(text).width), 8);
  }
}

function drawLane(sheet, node, y) {
  const { to, width, colour } = sheet;
  to.fillStyle = colour("line");
  to.fillRect(0, y, width, 1);
  for (const stretch of stretches.get(node)) {
    if (stretch.to < view.from || stretch.from > view.to) continue;
    const x = Math.max(0, xOf(stretch.from));
    drawStretch(sheet, stretch, x, Math.min(width, xOf(stretch.to)) - x, y);
  }
}

/** Draws a node's name, and its state at the selected event. */
function drawName({ to, colour }, node, y, { role, term, commit } = {}) {
  const stands = role ? ` · ${role}${roundOf(term) ? ` at ${term}` : ""}${commit ? ` · committed ${commit}` : ""}` : "";
  to.font = "600 12px system-ui, sans-serif";
  const after = to.measureText(`node ${node}`).width + 6;
  to.fillStyle = colour("paper");
  to.fillRect(0, y - 26, after + to.measureText(stands).width + 4, 15);
  to.fillStyle = colour("ink");
  to.fillText(`node ${node}`, 6, y - 18);
  to.font = "12px system-ui, sans-serif";
  to.fillStyle = colour("quiet");
  to.fillText(stands, after, y - 18);
}

function drawStretch({ to, colour }, { role, term }, x, width, y) {
  const half = { leader: 10, candidate: 10, down: 1, peer: 7 }[role] ?? 6;
  to.fillStyle = role === "down" ? colour("bad") : colourOf(term);
  if (role === "down") {
    for (let dash = x; dash < x + width; dash += 9) to.fillRect(dash, y - 1, Math.min(4, x + width - dash), 3);
  } else {
    to.fillRect(x, y - half, Math.max(width, 1), half * 2);
  }
  if (role === "candidate") {
    to.fillStyle = colour("paper");
    for (let stripe = x + 3; stripe < x + width; stripe += 6) to.fillRect(stripe, y - half, Math.min(2, x + width - stripe), half * 2);
  }
  const text = role === "leader" ? `leader, term ${term}` : role === "down" ? role : roundOf(term) ? term : "";
  // Measuring is slow, so it is skipped where the text cannot fit.
  if (!text || width < 25) return;
  const room = to.measureText(text).width + 8;
  if (room > width) return;
  if (role === "candidate" || role === "down") {
    to.fillStyle = colour("paper");
    to.fillRect(x + 6, y - 7, room, 14);
  }
  to.fillStyle = role === "down" ? colour("bad") : role === "candidate" ? colour("ink") : inkOn(term);
  to.fillText(text, x + (role === "candidate" || role === "down" ? 10 : 4), y + 1);
}

/** Draws a message as a line from its send to its arrival, or as a stub if it did not arrive. */
function lineOf(send, end, lanes) {
  const [x, y, toward] = [xOf(send.at), lanes.get(send.node), lanes.get(send.peer)];
  if (y === undefined || toward === undefined) return undefined;
  if (end?.kind === "receive") return [x, y, xOf(end.at), toward];
  if (!end) return [x, y, Math.min(xOf(last), x + 40), y + (toward - y) * 0.3];
  const gone = Math.max(xOf(end.at), x + 8);
  return [x, y, x + (gone - x) * 0.5, y + (toward - y) * 0.4];
}

/** Returns the messages sent in this range of events, each with an arrival or a drop that is in view, or `undefined` if it is in flight. */
function messagesOf(begin, end, most) {
  const messages = [];
  for (let i = begin; i < end && messages.length <= most; i += 1) {
    const event = events[i];
    if (event.kind !== "send" || !event.shown) continue;
    if (event.ends.length === 0) messages.push([event, undefined]);
    for (const arrival of event.ends) if (arrival.shown && arrival.at >= view.from) messages.push([event, arrival]);
  }
  return messages;
}

/** Draws the messages in view, or the reason why they are hidden. */
function drawMessages({ to, width, colour }, lanes, begin, end) {
  const messages = messagesOf(begin, end, MESSAGES_MAX);
  if (messages.length > MESSAGES_MAX) return "Zoom in to see messages. ";
  const lost = [];
  to.lineWidth = messages.length > 600 ? 0.5 : 1;
  to.strokeStyle = colour("message");
  to.beginPath();
  for (const [send, arrival] of messages) {
    const line = lineOf(send, arrival, lanes);
    if (!line) continue;
    if (arrival?.kind === "drop") {
      lost.push(line);
      continue;
    }
    to.moveTo(line[0], line[1]);
    to.lineTo(line[2], line[3]);
  }
  to.stroke();
  to.strokeStyle = colour("bad");
  to.beginPath();
  for (const [x, y, x2, y2] of lost) {
    to.moveTo(x, y);
    to.lineTo(x2, y2);
    to.moveTo(x2 - 3, y2 - 3);
    to.lineTo(x2 + 3, y2 + 3);
    to.moveTo(x2 + 3, y2 - 3);
    to.lineTo(x2 - 3, y2 + 3);
  }
  to.stroke();
  to.lineWidth = 1;
  if (messages.length < width / 45) {
    to.fillStyle = colour("ink");
    const names = [];
    for (const [send, arrival] of messages) {
      const line = lineOf(send, arrival, lanes);
      if (!line) continue;
      const [x, y] = [(line[0] + line[2]) / 2 + 5, (line[1] + line[3]) / 2];
      // Overlapping labels would be unreadable.
      if (names.some(([other, at]) => Math.abs(other - x) < 60 && Math.abs(at - y) < 12)) continue;
      names.push([x, y]);
      to.fillText(nameOf(send), x, y);
    }
  }
  return "";
}

/** The mark of each kind of event. Marks are drawn as shapes, because the matching glyphs differ between systems. */
const MARKS = {
  commit: "triangle", durable: "square", write: "frame", snapshot: "diamond", stop: "cross", start: "arrow",
  request: "dot", answer: "ring", fault: "bang", link: "bang", note: "dot", pause: "bars",
};

function drawMark(to, shape, x, y) {
  const corners = {
    triangle: [0, -4, 4, 4, -4, 4], square: [-4, -4, 4, -4, 4, 4, -4, 4], frame: [-3.5, -3.5, 3.5, -3.5, 3.5, 3.5, -3.5, 3.5],
    diamond: [0, -5, 5, 0, 0, 5, -5, 0], arrow: [-3, -5, 5, 0, -3, 5],
  }[shape];
  to.beginPath();
  if (corners) {
    for (let i = 0; i < corners.length; i += 2) to.lineTo(x + corners[i], y + corners[i + 1]);
    to.closePath();
  } else if (shape === "cross") {
    for (const side of [-4, 4]) {
      to.moveTo(x - side, y - 4);
      to.lineTo(x + side, y + 4);
    }
  } else if (shape === "bang" || shape === "bars") {
    to.rect(x - 3, y - 5, 2, shape === "bars" ? 10 : 6);
    to.rect(x + 1, shape === "bars" ? y - 5 : y + 3, shape === "bars" ? 2 : -4, shape === "bars" ? 10 : 2);
  } else {
    to.arc(x, y, 3.5, 0, 7);
  }
  if (["frame", "cross", "ring"].includes(shape)) to.stroke();
  else to.fill();
}

/** Offset of a mark from the band: a node's own actions are below the band, and external events are above it. */
const AWAY = { request: 17, answer: 17, write: 17, durable: 17, commit: 27, snapshot: 27, role: 0 };
const awayOf = (event) => AWAY[event.kind] ?? -17;

function drawMarks({ to, colour }, lanes, begin, end) {
  const taken = new Map();
  for (let i = begin; i < end; i += 1) {
    const event = events[i];
    const [mark, y] = [MARKS[event.kind], lanes.get(event.node)];
    if (event.kind === "violation") drawViolation({ to, colour }, event, lanes);
    if (!mark || y === undefined || !event.shown) continue;
    // A mark at the position of another mark would be invisible.
    const [x, row] = [xOf(event.at), y + awayOf(event)];
    if (x - (taken.get(row) ?? -9) < 7) continue;
    taken.set(row, x);
    const is_bad = ["stop", "fault"].includes(event.kind) || (event.kind === "link" && !/connected/.test(event.text));
    to.fillStyle = to.strokeStyle = colour(is_bad ? "bad" : "ink");
    drawMark(to, mark, x, row);
  }
}

function drawViolation({ to, colour }, event, lanes) {
  const x = xOf(event.at);
  to.fillStyle = colour("bad");
  to.fillRect(x - 1, 16, 3, timeline.clientHeight);
  const y = lanes.get(event.node);
  if (y !== undefined) {
    to.beginPath();
    to.arc(x, y, 8, 0, 7);
    to.fill();
  }
  to.textAlign = x > timeline.clientWidth - 90 ? "right" : "left";
  to.font = "600 12px system-ui, sans-serif";
  to.fillText("rule broken", x + (to.textAlign === "right" ? -6 : 6), 25);
  to.font = "12px system-ui, sans-serif";
  to.textAlign = "start";
}

function drawChosen({ to, height, colour }, lanes) {
  const { chosen } = view;
  to.strokeStyle = to.fillStyle = colour("chosen");
  const x = xOf(chosen.at);
  to.setLineDash([4, 3]);
  to.strokeRect(x, 16, 0, height);
  to.setLineDash([]);
  const send = chosen.kind === "send" ? chosen : chosen.begin?.kind === "send" && chosen.begin;
  to.lineWidth = 3;
  for (const arrival of send ? (send.ends.length ? send.ends : [undefined]) : []) {
    const line = lineOf(send, arrival, lanes);
    if (!line) continue;
    to.beginPath();
    to.moveTo(line[0], line[1]);
    to.lineTo(line[2], line[3]);
    to.stroke();
  }
  to.lineWidth = 2;
  const y = lanes.get(chosen.node);
  if (y !== undefined) {
    to.beginPath();
    to.arc(x, y, 6, 0, 7);
    to.stroke();
  }
  to.lineWidth = 1;
}

function drawOverview() {
  const { to, width, height, colour } = paper(overview);
  const scale = width / (whole.to - whole.from);
  const [nodes, at] = [shownNodes(), (time) => (time - whole.from) * scale];
  const lane = (height - 8) / Math.max(1, nodes.length);
  for (const { from, to: end = last } of partitions) {
    to.fillStyle = colour("cut");
    to.fillRect(at(from), 0, Math.max(1, at(end) - at(from)), height);
  }
  nodes.forEach((node, i) => {
    for (const { from, to: end, role, term } of stretches.get(node)) {
      if (role === "down" || role === undefined) continue;
      const thick = role === "leader" ? lane * 0.8 : lane * 0.3;
      to.fillStyle = colourOf(term);
      to.fillRect(at(from), 4 + i * lane + (lane - thick) / 2, Math.max(0.5, at(end) - at(from)), thick);
    }
  });
  to.fillStyle = colour("bad");
  if (violation) to.fillRect(at(violation.at) - 1, 0, 3, height);
  to.strokeStyle = colour("chosen");
  to.lineWidth = 2;
  to.strokeRect(at(view.from) + 1, 1, Math.max(4, at(view.to) - at(view.from) - 2), height - 2);
}

/** Shows this time range, clamped to the recording. */
function look(from, to) {
  const length = Math.min(Math.max(to - from, 20), whole.to - whole.from);
  view.from = Math.min(Math.max(from, whole.from), whole.to - length);
  view.to = view.from + length;
  redraw();
}

/** Requests one redraw for the next animation frame, however often it is called. */
let asked = false;
function redraw() {
  if (asked) return;
  asked = true;
  requestAnimationFrame(() => {
    asked = false;
    draw();
  });
}
