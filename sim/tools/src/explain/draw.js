// Draws the visible part of the diagram. If there are too many messages, only some of them are drawn.

const context = canvas.getContext("2d");
const MESSAGES_MAX = 4000, ARROWS_MAX = 900, LABELS_MAX = 70, OPS_ARROWS_MAX = 500;
let colours = {};

function readColours() {
  const style = getComputedStyle(document.documentElement);
  const names = ["paper", "ink", "faint", "line", "panel", "mark", "bad", "good", "cut", "pause", "open", "refused",
    "watch", ...run.kinds];
  colours = Object.fromEntries(names.map((key) => [key, style.getPropertyValue("--" + key).trim()]));
  colours.terms = Array.from({ length: 8 }, (_, k) => style.getPropertyValue("--term" + k).trim());
}

function line(x0, y0, x1, y1) {
  context.beginPath();
  context.moveTo(x0, y0);
  context.lineTo(x1, y1);
  context.stroke();
}

function cross(x, y, size) {
  line(x - size, y - size, x + size, y + size);
  line(x - size, y + size, x + size, y - size);
}

function arrowHead(x0, y0, x1, y1) {
  const angle = Math.atan2(y1 - y0, x1 - x0);
  context.beginPath();
  context.moveTo(x1, y1);
  context.lineTo(x1 - 7 * Math.cos(angle - 0.4), y1 - 7 * Math.sin(angle - 0.4));
  context.lineTo(x1 - 7 * Math.cos(angle + 0.4), y1 - 7 * Math.sin(angle + 0.4));
  context.closePath();
  context.fill();
}

// Labels are drawn last. One that would cover another is left out.
let labels = [];
function addLabel(text, x, y, colour) {
  const width = context.measureText(text).width;
  if (labels.some((box) => Math.abs(box.y - y) < 12 && x < box.x + box.width && box.x < x + width)) return;
  labels.push({ text, x, y, width, colour });
}

function drawLabels() {
  for (const { text, x, y, width, colour } of labels) {
    context.globalAlpha = 0.85;
    context.fillStyle = colours.paper;
    context.fillRect(x - 2, y - 9, width + 4, 13);
    context.globalAlpha = 1;
    context.fillStyle = colour;
    context.fillText(text, x, y + 1);
  }
}

// Draws the diagram. `filter`: which members and kinds of events are shown.
function draw(selected, filter) {
  const ratio = window.devicePixelRatio || 1;
  if (canvas.width !== Math.round(view.width * ratio) || canvas.height !== Math.round(view.height * ratio)) {
    canvas.width = Math.round(view.width * ratio);
    canvas.height = Math.round(view.height * ratio);
  }
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  context.font = "11px ui-monospace, 'DejaVu Sans Mono', Menlo, Consolas, monospace";
  context.fillStyle = colours.paper;
  context.fillRect(0, 0, view.width, view.height);
  labels = [];
  const low = uAt(HEAD - 30), high = uAt(view.height + 30);
  context.save();
  context.beginPath();
  context.rect(0, HEAD, view.width, view.height - HEAD);
  context.clip();
  drawSpans(low, high);
  drawAxis(low, high);
  run.members.forEach((_, member) => filter.members[member] && drawMember(member, low, high));
  const thinned = drawMessages(low, high, filter);
  if (filter.clients) drawOps(low, high, filter);
  drawNotes(low, high, filter);
  drawCursor(selected);
  drawLabels();
  context.restore();
  drawHead(filter, thinned);
}

function drawHead(filter, thinned) {
  context.fillStyle = colours.panel;
  context.fillRect(0, 0, view.width, HEAD);
  context.strokeStyle = colours.line;
  context.lineWidth = 1;
  line(0, HEAD - 0.5, view.width, HEAD - 0.5);
  context.fillStyle = colours.faint;
  context.fillText(thinned > 1 ? `1 of ${thinned} drawn` : "seconds", 6, 17);
  if (clientColumns) context.fillText("clients", clientX(0) - 6, 17);
  if (watchesWidth()) context.fillText("watch", watchX(0) - 8, 17);
  run.members.forEach((_, member) => {
    const isNamed = run.failure && run.failure.members.includes(member);
    context.fillStyle = isNamed ? colours.bad : filter.members[member] ? colours.ink : colours.faint;
    context.textAlign = "center";
    context.fillText((isNamed ? "! " : "") + name(member), memberX(member), 17);
    context.textAlign = "left";
  });
}

// Labels the time axis: with round times if it shows true time, otherwise with the time of some events.
function drawAxis(low, high) {
  context.fillStyle = colours.faint;
  context.strokeStyle = colours.line;
  context.lineWidth = 1;
  const pixels = 56;
  if (!view.byTime) {
    const step = Math.max(1, Math.ceil(pixels * view.perPx));
    for (let i = Math.max(0, Math.ceil(low / step) * step); i <= Math.min(count - 1, high); i += step) {
      context.fillText(seconds(times[i]), 6, yOf(i) + 4);
      line(AXIS - 8, yOf(i), AXIS - 2, yOf(i));
    }
    return;
  }
  let step = 1000;
  for (let k = 0; step < pixels * view.perPx; k++) step *= k % 2 ? 2 : 5;
  for (let at = Math.ceil(low / step) * step; at <= high; at += step) {
    context.fillText(seconds(at), 6, yOf(at) + 4);
    line(AXIS - 8, yOf(at), view.width, yOf(at));
  }
}

function drawSpans(low, high) {
  for (const span of run.spans) {
    const from = uOfTime(span[S.from]), until = span[S.until] < 0 ? uLast() : uOfTime(span[S.until]);
    if (until < low || from > high) continue;
    const top = Math.max(yOf(from), HEAD), bottom = Math.min(yOf(until), view.height);
    const height = Math.max(bottom - top, 1.5);
    context.globalAlpha = 1;
    if (span[S.kind] === 0) {
      context.globalAlpha = 0.09;
      context.fillStyle = colours.cut;
      context.fillRect(AXIS, top, view.width - AXIS, height);
      context.globalAlpha = 1;
      addLabel(textOf(span[S.text]), AXIS + clientsWidth() + 4, top + 12, colours.cut);
      context.fillRect(AXIS, top, 3, height);
    } else if (span[S.kind] === 1) {
      context.fillStyle = colours.pause;
      const [from, to] = span[S.links][0].map(memberX);
      context.globalAlpha = 0.08;
      context.fillRect(Math.min(from, to), top, Math.abs(to - from), height);
      context.globalAlpha = 1;
      addLabel(textOf(span[S.text]), Math.min(from, to) + 12, top + 12, colours.pause);
    }
    context.globalAlpha = 1;
  }
}

function drawMember(member, low, high) {
  const x = memberX(member);
  context.strokeStyle = colours.line;
  context.lineWidth = 1;
  context.setLineDash([2, 5]);
  line(x, HEAD, x, view.height);
  context.setLineDash([]);
  for (const processRun of run.processRuns) {
    if (processRun[0] !== member) continue;
    const started = uOfTime(processRun[1]), ended = processRun[2] < 0 ? uLast() : uOfTime(processRun[2]);
    if (ended < low || started > high) continue;
    const all = phases[member];
    for (let k = 0; k < all.length; k++) {
      const from = Math.max(started, all[k].event < 0 ? uFirst() : uOf(all[k].event));
      const until = Math.min(ended, k + 1 < all.length ? uOf(all[k + 1].event) : uLast());
      if (until <= from || until < low || from > high) continue;
      drawPhase(x, yOf(from), yOf(until), all[k]);
    }
  }
  for (const span of run.spans) {
    if (span[S.kind] !== 2 || span[S.members][0] !== member) continue;
    const from = uOfTime(span[S.from]), until = uOfTime(span[S.until]);
    if (until < low || from > high) continue;
    // A gap shows that the member does nothing.
    context.fillStyle = colours.paper;
    context.fillRect(x - 8, yOf(from), 16, Math.max(yOf(until) - yOf(from), 2));
    context.strokeStyle = colours.pause;
    context.lineWidth = 1;
    context.setLineDash([3, 3]);
    context.strokeRect(x - 6, yOf(from), 12, Math.max(yOf(until) - yOf(from), 2));
    context.setLineDash([]);
  }
}

function drawPhase(x, top, bottom, phase) {
  const [from, to] = [Math.max(top, HEAD - 5), Math.min(bottom, view.height + 5)];
  const width = [3, 5, 7, 13][phase.role];
  context.fillStyle = colours.terms[phase.term % 8];
  context.fillRect(x - width / 2, from, width, Math.max(to - from, 1));
  if (phase.role === 3) {
    context.strokeStyle = colours.ink;
    context.lineWidth = 1;
    context.strokeRect(x - width / 2, from, width, Math.max(to - from, 1));
  }
  if (to - from > 14) {
    const role = phase.role ? " " + ROLES[phase.role] : "";
    addLabel(`term ${phase.term}${role}`, x + 9, Math.max(top, HEAD + 2) + 10, colours.ink);
  }
}

// Draws the messages. Returns n if only every nth message is drawn.
function drawMessages(low, high, filter) {
  const isShown = (k) => {
    const row = run.messages[k];
    return filter.families[row[L.kind]] && filter.members[row[L.from]] && filter.members[row[L.to]];
  };
  const visible = messagesIn(low, high).filter(isShown);
  const each = Math.ceil(visible.length / MESSAGES_MAX);
  const { begin, end } = messageTimes();
  context.lineWidth = visible.length > 400 ? 0.7 : 1.2;
  context.globalAlpha = visible.length > 1500 ? 0.4 : 1;
  const hasArrows = visible.length <= ARROWS_MAX, hasLabels = visible.length <= LABELS_MAX;
  visible.forEach((k, position) => {
    if (position % each) return;
    const row = run.messages[k];
    const x0 = memberX(row[L.from]), y0 = yOf(begin[k]), y1 = yOf(end[k]);
    const colour = colours[run.kinds[row[L.kind]]];
    context.strokeStyle = context.fillStyle = colour;
    let x1 = memberX(row[L.to]), yEnd = y1;
    if (isUnsent(row)) {
      // A message that was not delivered is a short line with a cross.
      x1 = x0 + (x1 - x0) * 0.3;
      yEnd = y0 + 6;
    }
    context.setLineDash(row[L.result] === ARRIVED ? [] : [4, 3]);
    line(x0, y0, x1, yEnd);
    context.setLineDash([]);
    if (row[L.result] > ARRIVED) {
      context.strokeStyle = colours.bad;
      cross(x1, yEnd, 3);
    } else if (hasArrows && row[L.result] === ARRIVED) {
      arrowHead(x0, y0, x1, y1);
    }
    if (hasLabels && y0 > HEAD) {
      const text = shortText(textOf(row[L.text]));
      const width = context.measureText(text).width;
      addLabel(text, x1 > x0 ? x0 + 12 : x0 - 12 - width, y0 + 4, colour);
    }
  });
  context.globalAlpha = 1;
  return each;
}

function opColour(row) {
  return [colours.open, colours.good, colours.refused, colours.open][row[O.outcome]];
}

// Draws requests as bars in the columns of their clients, with lines to the member and back if there are few.
function drawOps(low, high, filter) {
  if (!filter.families[run.kinds.length + 2]) return;
  const visible = [];
  run.ops.forEach((row, k) => {
    const { call, end } = opEvents[k];
    const from = call >= 0 ? uOf(call) : uOfTime(row[O.call]);
    const until = end >= 0 ? uOf(end) : row[O.end] < 0 ? uLast() : Math.max(from, uOfTime(row[O.end]));
    if (until >= low && from <= high && filter.members[row[O.member]]) visible.push([k, from, until]);
  });
  for (const [k, from, until] of visible) {
    const row = run.ops[k];
    const x = clientX(row[O.client]), column = memberX(row[O.member]), arrival = opEvents[k].received;
    const top = yOf(from), bottom = yOf(until);
    context.strokeStyle = context.fillStyle = opColour(row);
    const isAnswered = row[O.outcome] > 0;
    context.globalAlpha = isAnswered ? 0.9 : 0.6;
    if (isAnswered) context.fillRect(x - 2, top, 4, Math.max(bottom - top, 2));
    else {
      context.lineWidth = 1.5;
      context.setLineDash([3, 2]);
      context.strokeRect(x - 2, top, 4, Math.max(bottom - top, 2));
      context.setLineDash([]);
    }
    context.globalAlpha = 1;
    if (run.failure && run.failure.op === k) {
      context.strokeStyle = colours.bad;
      context.lineWidth = 2.5;
      context.strokeRect(x - 5, top - 3, 10, Math.max(bottom - top, 2) + 6);
    }
    if (visible.length > OPS_ARROWS_MAX) continue;
    context.strokeStyle = context.fillStyle = opColour(row);
    context.lineWidth = 0.8;
    context.globalAlpha = 0.55;
    if (arrival >= 0) line(x + 3, top, column, yOf(uOf(arrival)));
    if (isAnswered) {
      line(column, bottom, x + 3, bottom);
      arrowHead(column, bottom, x + 3, bottom);
    }
    context.globalAlpha = 1;
  }
}

// Draws starts and ends of processes, notes, watch messages and committed entries.
function drawNotes(low, high, filter) {
  const first = lowerBoundBy(low), most = 4000;
  let drawn = 0;
  for (let i = first; i < count && uOf(i) <= high && drawn < most; i++) {
    const kind = kinds[i], y = yOf(uOf(i));
    const { members } = subjectsOf(i);
    if (!filter.families[familyOf(i)] || members.some((member) => !filter.members[member])) continue;
    if (kind === NOTE) {
      drawn++;
      const row = run.notes[indexes[i]], x = xOf(i);
      context.strokeStyle = context.fillStyle =
        row[N.cls] === 0 ? colours.bad : row[N.cls] === 1 ? colours.good : colours.faint;
      context.lineWidth = row[N.cls] === 5 ? 1 : 2.5;
      if (row[N.cls] === 0) cross(x, y, 6);
      else if (row[N.member] < 0) line(AXIS, y, view.width, y);
      else context.fillRect(x - 3, y - 3, 6, 6);
      if (view.perPx * 13 < (view.byTime ? 2e7 : 4)) addLabel(textOf(row[N.text]), x + 10, y + 4, context.fillStyle);
    } else if (kind === WATCH_MESSAGE && filter.clients) {
      drawn++;
      context.fillStyle = colours.watch;
      context.fillRect(watchX(run.watchMessages[indexes[i]][P.stream]) - 3, y - 1.5, 6, 3);
    } else if (kind === COMMITTED && view.perPx < (view.byTime ? 1e6 : 1)) {
      drawn++;
      context.fillStyle = colours.ink;
      context.fillRect(xOf(i) - 9, y - 1, 18, 2);
    }
  }
}

function lowerBoundBy(low) {
  return view.byTime ? lowerBound(times, low) : Math.max(0, Math.floor(low));
}

function drawCursor(selected) {
  if (failureEvent >= 0) {
    const y = yOf(uOf(failureEvent));
    context.strokeStyle = colours.bad;
    context.lineWidth = 2;
    line(AXIS, y, view.width, y);
    addLabel("check failed: " + run.failure.check, AXIS + clientsWidth() + 4, y - 6, colours.bad);
  }
  if (selected < 0) return;
  const y = yOf(uOf(selected));
  context.strokeStyle = colours.ink;
  context.lineWidth = 1;
  context.setLineDash([6, 3]);
  line(0, y, view.width, y);
  context.setLineDash([]);
  context.lineWidth = 2;
  context.beginPath();
  context.arc(xOf(selected), y, 7, 0, 2 * Math.PI);
  context.stroke();
  const kind = kinds[selected], index = indexes[selected];
  if (kind === SENT || kind === ENDED) {
    const { begin, end } = messageTimes(), row = run.messages[index];
    context.lineWidth = 3;
    context.strokeStyle = colours[run.kinds[row[L.kind]]];
    if (!isUnsent(row)) line(memberX(row[L.from]), yOf(begin[index]), memberX(row[L.to]), yOf(end[index]));
  }
}
