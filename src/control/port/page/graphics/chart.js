// Requests by status class or outcome, failures, refusals and latency over time, with changes as markers.
//
// The time axis covers the steps for which there is data. No series is told apart by colour alone:
// areas have patterns, and lines have dashes.

import { h, svg } from "../base/dom.js";
import { count, duration, exactTime, isKnown, percent, plural, time, visible } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { axisEnd, layersOf, stepsOf, timeTicks } from "./timeline.js";

const LEFT = 56;
const RIGHT = 12;
const MARKERS = 26;
/** The room above a panel, for its name and legend. */
const TITLE = 42;
const REQUESTS = { top: MARKERS + 28, height: 96 };
const SHARES = { top: REQUESTS.top + REQUESTS.height + TITLE, height: 52 };
const LATENCY = { top: SHARES.top + SHARES.height + TITLE, height: 64 };
const BOTTOM = LATENCY.top + LATENCY.height;
const HEIGHT = BOTTOM + 24;
/** Markers that are closer than this become one. */
const APART = 26;
/** The width that a label of the time axis needs. */
const TICK_WIDTH = 72;

/** The chart that was drawn last. A page has at most one. */
let drawn = { steps: [], width: 0 };

/** The time that the chart covers, or null if there is no data yet. */
export function chartSpan(history) {
  const steps = stepsOf(history);
  return steps.length === 0 ? null : steps.at(-1).to - steps[0].from;
}

export function chart(history, changes, ui, counted = "Requests") {
  const steps = stepsOf(history);
  if (steps.length === 0) return null;
  const width = Math.max(280, ui.width);
  const [from, to] = [steps[0].from, steps.at(-1).to];
  const x = (at) => LEFT + ((Math.min(at, to) - from) / (to - from)) * (width - LEFT - RIGHT);
  const view = { steps, x, width, counted, layers: layersOf(history) };
  drawn = view;
  const markers = markerGroups(changes, view);
  const chosen = steps.find((step) => step.from <= ui.moment && ui.moment < step.to);
  const panels = [requests(view), shares(view), latency(view)];
  return h("div", { class: "chart", "data-key": "chart" },
    svg("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, width, height: HEIGHT, role: "img", tabindex: 0,
      "data-chart": "", "aria-label": summary(steps) },
    patterns(),
    timeAxis(from, to, view),
    outages(view),
    panels.map((panel) => svg("g", {}, panel.drawing)),
    markers.map(({ at }) => svg("line", { class: "change",
      x1: at, x2: at, y1: MARKERS - 6, y2: BOTTOM })),
    chosen ? svg("rect", { class: "cursor", x: x(chosen.from), y: REQUESTS.top,
      width: x(chosen.to) - x(chosen.from), height: BOTTOM - REQUESTS.top }) : null),
    panels.map((panel) => panel.legend),
    markers.map(marker),
    h("div", { "data-key": "reading", role: "status" }, chosen ? reading(chosen, view) : null));
}

const middle = (step) => (step.from + step.to) / 2;

/** The middle of the step that is this many pixels from the chart's left edge, or null. */
export function momentAt(offset) {
  const { steps, width } = drawn;
  const step = steps[Math.floor(((offset - LEFT) / (width - LEFT - RIGHT)) * steps.length)];
  return step ? middle(step) : null;
}

/** The middle of the step that is `by` steps after the chosen `moment`; at first the newest step. */
export function momentAfter(moment, by) {
  const { steps } = drawn;
  const at = steps.findIndex((step) => step.from <= moment && moment < step.to);
  const last = steps.length - 1;
  const index = at < 0 && Number.isFinite(by) ? last : Math.max(0, Math.min(last, at + by));
  return steps[index] ? middle(steps[index]) : null;
}

function requests(view) {
  const { steps, layers } = view;
  const y = scale(REQUESTS, axisEnd(steps.map((step) => step.requests), 1));
  const used = [...layers, "other"].filter((layer) => steps.some((step) => step.layers[layer] > 0));
  const isDivided = used[0] !== "other";
  return {
    drawing: [
      valueAxis(y, view, count),
      used.map((layer, at) => svg("path", { "data-key": layer,
        class: `layer status-${isDivided ? layer : layers[0]}`, d: band(used.slice(0, at), layer, y, view) })),
    ],
    legend: legend(REQUESTS, `${view.counted}/s`, isDivided ? used.map((layer) => [swatch(layer), layer]) : []),
  };
}

/** How many targets were down in each step. Retries can hide that from all other series. */
function outages({ steps, x }) {
  const down = steps.filter((step) => step.unusable > 0);
  const most = Math.max(...down.map((step) => step.unusable));
  const d = down.map((step) => `M${point(x(step.from), SHARES.top + SHARES.height)}H${x(step.to).toFixed(1)}`
    + `v-${(SHARES.height * step.unusable / most).toFixed(1)}H${x(step.from).toFixed(1)}Z`).join("");
  return d && svg("path", { class: "status-outage", "data-key": "outages", d });
}

function shares(view) {
  const { steps } = view;
  const y = scale(SHARES, axisEnd(steps.flatMap((step) => [step.failed, step.refused]), 0.01));
  const failed = steps.some((step) => step.failed > 0) ? "line bad" : "line quiet";
  const hasRefused = steps.some((step) => isKnown(step.refused));
  return {
    drawing: [
      valueAxis(y, view, percent),
      svg("path", { class: "line refused", d: line("refused", y, view) }),
      svg("path", { class: failed, d: line("failed", y, view) }),
    ],
    legend: legend(SHARES, "Share", [[stroke(failed), "failed"],
      hasRefused ? [stroke("line refused"), "refused"] : null,
      steps.some((step) => step.unusable > 0) ? [swatch("outage"), "targets down"] : null]),
  };
}

function latency(view) {
  const y = scale(LATENCY, axisEnd(view.steps.flatMap((step) => [step.p50, step.p99]), 1));
  return {
    drawing: [
      valueAxis(y, view, duration),
      svg("path", { class: "line median", d: line("p50", y, view) }),
      svg("path", { class: "line", d: line("p99", y, view) }),
    ],
    legend: legend(LATENCY, "Latency", [[stroke("line"), "p99"], [stroke("line median"), "p50"]]),
  };
}

const scale = ({ top, height }, most) =>
  Object.assign((value) => top + height * (1 - Math.min(value, most) / most), { most });

function valueAxis(y, { width }, format) {
  return [0, y.most / 2, y.most].map((value) => [
    svg("line", { class: value ? "grid" : "axis", x1: LEFT, x2: width - RIGHT, y1: y(value),
      y2: y(value) }),
    svg("text", { class: "tick end", x: LEFT - 8, y: y(value) + 4 }, value ? format(value) : "0"),
  ]);
}

function timeAxis(from, to, { x, width }) {
  const { ticks, hasSeconds } = timeTicks(from, to, (width - LEFT - RIGHT) / TICK_WIDTH);
  return svg("g", {}, ticks.map((at) => [
    svg("line", { class: "axis", x1: x(at), x2: x(at), y1: BOTTOM, y2: BOTTOM + 4 }),
    svg("text", { class: "tick middle", x: Math.min(x(at), width - 28), y: HEIGHT - 6 },
      hasSeconds ? exactTime(at) : exactTime(at).slice(0, 5)),
  ]));
}

const point = (x, y) => `${x.toFixed(1)} ${y.toFixed(1)}`;

/** The area of one layer, on top of those `below` it. */
function band(below, layer, y, { steps, x }) {
  const edge = (layers) => steps.flatMap((step) => {
    const height = y(layers.reduce((sum, one) => sum + step.layers[one], 0));
    return [point(x(step.from), height), point(x(step.to), height)];
  });
  return `M${[...edge([...below, layer]), ...edge(below).reverse()].join("L")}Z`;
}

/** A line through the middle of each step. It reaches the step's edge where a gap begins or ends. */
function line(series, y, { steps, x }) {
  return steps.map((step, at) => {
    if (!isKnown(step[series])) return "";
    const height = y(step[series]);
    const start = isKnown(steps[at - 1]?.[series]) ? "" : `M${point(x(step.from), height)}`;
    const end = isKnown(steps[at + 1]?.[series]) ? "" : `L${point(x(step.to), height)}`;
    return `${start}L${point(x(middle(step)), height)}${end}`;
  }).join("");
}

function patterns() {
  const pattern = (id, size, mark) => svg("pattern", { id, width: size, height: size,
    patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" },
  svg("rect", { class: "ground", width: size, height: size }), mark);
  return svg("defs", {},
    pattern("dots", 3, svg("circle", { class: "mark", cx: 1.5, cy: 1.5, r: 0.6 })),
    pattern("stripes", 5, svg("rect", { class: "mark", width: 1.5, height: 5 })));
}

const sample = (shape) => svg("svg", { width: 16, height: 12, "aria-hidden": "true" }, shape);
const swatch = (layer) =>
  sample(svg("rect", { class: `layer status-${layer}`, x: 2, width: 12, height: 12, rx: 2 }));
const stroke = (kind) => sample(svg("path", { class: kind, d: "M0 6H16" }));

function legend({ top }, title, entries) {
  return h("div", { class: "legend", vars: { top: `${top - 28}px` }, "aria-hidden": "true" },
    h("b", {}, title), entries.map((entry) => entry && h("span", {}, entry)));
}

/** The figures of one step, beside it. */
function reading(step, { x, width, layers }) {
  const classes = layers.filter((layer) => step.layers[layer] > 0);
  const rows = [
    ["requests/s", count(step.requests)],
    ...classes.map((layer) => [[swatch(layer), layer], count(step.layers[layer])]),
    ["failed", percent(step.failed)],
    isKnown(step.refused) ? ["refused", percent(step.refused)] : null,
    step.unusable > 0 ? ["targets down", count(step.unusable)] : null,
    ["p99", duration(step.p99)],
    ["p50", duration(step.p50)],
  ];
  const isRight = x(middle(step)) > width / 2;
  return h("div", { class: isRight ? "reading before" : "reading",
    vars: { at: `${x(middle(step))}px` } },
  h("b", {}, exactTime(step.from)),
  h("dl", {}, rows.map((row) => row && [h("dt", {}, row[0]), h("dd", {}, row[1])])));
}

function summary(steps) {
  const most = (series) => Math.max(0, ...steps.map((step) => step[series]).filter(isKnown));
  const refused = most("refused") > 0 ? `${percent(most("refused"))} refused, ` : "";
  const outage = steps.find((step) => step.unusable > 0);
  const onset = outage ? `Targets were first down at ${exactTime(outage.from)}. ` : "";
  return `${onset}At most ${count(most("requests"))} requests/s, ${percent(most("failed"))} failed, `
    + `${refused}p99 ${duration(most("p99"))}. The arrow keys read each step.`;
}

/** The changes within the chart's time; those that would cover each other share a marker. */
function markerGroups(changes, { steps, x }) {
  const groups = [];
  const within = changes.filter((change) => change.at >= steps[0].from);
  for (const change of within.sort((one, other) => one.at - other.at)) {
    const at = x(change.at);
    if (!(at - groups.at(-1)?.at < APART)) groups.push({ at, changes: [] });
    groups.at(-1).changes.push(change);
  }
  return groups;
}

function marker({ at, changes }) {
  const newest = changes.at(-1);
  const subject = newest.message || newest.rules?.[0]?.id || `revision ${newest.revision}`;
  const said = changes.length > 1 ? plural(changes.length, "change")
    : `${time(newest.at)}: ${visible(subject)}`;
  const isMany = changes.length > 1;
  return h("a", { class: isMany ? "marker many" : "marker", vars: { at: `${at}px` },
    href: isMany ? "#changes" : urlOf("changes", newest.revision),
    "data-key": `marker-${changes[0].revision}`, "aria-label": said, title: said },
  isMany && changes.length);
}
