// How the condition of a node is worded and drawn. Each has a shape as well as a colour.

import { h, svg } from "./dom.js";
import { words } from "./format.js";

const SHAPES = {
  dot: "M-7 0a7 7 0 1 0 14 0a7 7 0 1 0-14 0",
  ring: "M-7 0a7 7 0 1 0 14 0a7 7 0 1 0-14 0M-4.5 0a4.5 4.5 0 1 1 9 0a4.5 4.5 0 1 1-9 0",
  diamond: "M0-9L9 0L0 9L-9 0Z",
  triangle: "M0-8L8.5 7H-8.5Z",
  square: "M-6.5-6.5h13v13h-13Z",
  cross: "M-5-8L0-3L5-8L8-5L3 0L8 5L5 8L0 3L-5 8L-8 5L-3 0L-8-5Z",
  dash: "M-6-2h12v4h-12Z",
};

const CONDITIONS = new Map([
  ["live", { text: "live", tone: "good", shape: "dot" }],
  ["fed", { text: "fed by a neighbour", tone: "warn", shape: "diamond" }],
  ["behind", { text: "behind", tone: "bad", shape: "triangle" }],
  ["draining", { text: "drained", tone: "off", shape: "ring" }],
  ["gone", { text: "gone", tone: "bad", shape: "cross" }],
  ["silent", { text: "silent", tone: "bad", shape: "cross" }],
  // Nodes of a group come and go, so nobody has to look after a lost one.
  ["lost", { text: "lost", tone: "off", shape: "cross" }],
  ["rejecting", { text: "rejects a rule", tone: "bad", shape: "square" }],
  ["alarm", { text: "alarm", tone: "bad", shape: "square" }],
  ["shut_down", { text: "shut down", tone: "off", shape: "dash" }],
  ["unknown", { text: "no report", tone: "off", shape: "dash" }],
]);

export const styleOf = (condition) =>
  CONDITIONS.get(condition) ?? { text: words(condition), tone: "warn", shape: "square" };

export const isAbsent = (condition) => ["gone", "silent", "lost", "shut_down"].includes(condition);

/** Pairs of a condition and the number of the region's nodes that have it. */
export const conditionsIn = (region) => Object.entries(region.conditions ?? {});

/** The shape of a condition, around the origin. */
export function glyph(condition) {
  const { tone, shape } = styleOf(condition);
  return svg("path", { class: `glyph ${tone}`, d: SHAPES[shape] });
}

/** The shape beside its words. */
export function conditionLabel(condition, text = styleOf(condition).text) {
  return h("span", { class: `condition ${styleOf(condition).tone}` },
    svg("svg", { viewBox: "-9 -9 18 18", "aria-hidden": "true" }, glyph(condition)), text);
}

/** Whether readiness checks fail in the region for another cause than a drain. */
export function isNotReady({ notReady, nodes }) {
  if (!notReady || notReady.cause === "drained") return false;
  // Nodes drain all the time in a fleet that scales; that matters only if none is left.
  return notReady.cause !== "draining" || notReady.nodes >= nodes;
}

/** Whether the node that serves the dashboard has lost its orchestrator. */
export const isOutage = (fleet) => Boolean(fleet.detached) && !fleet.source?.standalone;
