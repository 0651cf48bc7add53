// Regions that clients are steered away from: drained ones, and those whose nodes are not ready.

import { command } from "./commands.js";
import { h, name } from "./dom.js";
import { count, isKnown, plural, time, visible, words } from "./format.js";
import { regionName } from "./matrix.js";
import { option } from "./shell.js";
import { state, table } from "./tables.js";

const CAUSES = new Map([
  ["no_target", "a required rule has no usable target"],
  ["stalled", "the control tasks are stalled"],
  ["starting", "the first rules are not loaded yet"],
  ["draining", "draining or shutting down"],
]);

/** Whether readiness checks fail in the region for another cause than a drain. */
export function isNotReady({ notReady, nodes }) {
  if (!notReady || notReady.cause === "drained") return false;
  // Nodes drain all the time in a fleet that scales; that matters only if none is left.
  return notReady.cause !== "draining" || notReady.nodes >= nodes;
}

export function regionsOutOfService(fleet) {
  const regions = (fleet.regions ?? []).filter((region) => region.drained || isNotReady(region));
  if (regions.length === 0) return [];
  const drained = regions.filter((region) => region.drained).length;
  const notReady = regions.length - drained;
  const title = [
    drained > 0 && `${plural(drained, "region is", "regions are")} drained`,
    notReady > 0 && `${plural(notReady, "region has", "regions have")} nodes that are not ready`,
  ];
  return [
    h("h2", {}, title.filter(Boolean).join(", ")),
    table("drains", COLUMNS, regions, { key: (region) => `region ${region.name}` }),
  ];
}

const COLUMNS = [
  { title: "region", cell: (region) => name(regionName(region.name)) },
  { title: "state", kind: "narrow", cell: (region) =>
    (region.drained ? state("off", "drained") : state("warn", "not ready")) },
  { title: "why", kind: "why", cell: (region) =>
    (region.drained ? whoDrained(region.drained) : whyNotReady(region)) },
  { title: "req/s still arrive", kind: "number", cell: (region) => count(region.requestsPerSecond) },
  { title: "to bring its clients back", kind: "wide", cell: (region) =>
    region.drained && command(`tradewind undrain ${option("--region", region.name)}`) },
];

function whoDrained({ since, author, message }) {
  return [
    message ? h("span", { class: "line-of-text" }, name(visible(message))) : null,
    h("span", { class: "off" }, isKnown(since) ? `since ${time(since)}` : "",
      author ? [isKnown(since) ? ", by " : "by ", name(visible(author))] : null),
  ];
}

function whyNotReady({ notReady, nodes }) {
  const cause = CAUSES.get(notReady.cause) ?? words(notReady.cause);
  return [
    h("span", { class: "line-of-text" }, cause),
    h("span", { class: "off" }, `503 at ${count(notReady.nodes)} of ${plural(nodes, "node")}`),
  ];
}
