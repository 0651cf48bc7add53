// Regions that clients are steered away from: drained ones, and those whose nodes are not ready.

import { isNotReady } from "../base/conditions.js";
import { actionOrCommand } from "../base/dialog.js";
import { h, name } from "../base/dom.js";
import { count, isKnown, plural, time, visible, words } from "../base/format.js";
import { regionLink, section, state, table } from "../base/tables.js";

const CAUSES = new Map([
  ["no_target", "a required rule has no usable target"],
  ["stalled", "the control tasks are stalled"],
  ["starting", "the first rules are not loaded yet"],
  ["draining", "draining or shutting down"],
]);

export function regionsOutOfService(fleet) {
  const regions = (fleet.regions ?? []).filter((region) => region.drained || isNotReady(region));
  if (regions.length === 0) return [];
  const drained = regions.filter((region) => region.drained).length;
  const notReady = regions.length - drained;
  const title = [
    drained > 0 && `${plural(drained, "region is", "regions are")} drained`,
    notReady > 0 && `${plural(notReady, "region has", "regions have")} nodes that are not ready`,
  ];
  return section(title.filter(Boolean).join(", "),
    table("drains", columns(fleet), regions, { key: (region) => `region ${region.name}` }));
}

const columns = (fleet) => [
  { title: "region", cell: (region) => regionLink(region.name) },
  { title: "state", kind: "narrow", cell: (region) =>
    (region.drained ? state("off", "drained") : state("warn", "not ready")) },
  { title: "why", kind: "why", cell: (region) =>
    (region.drained ? whoDrained(region.drained) : whyNotReady(region)) },
  { title: "req/s still arrive", kind: "number",
    cell: (region) => (region.trafficUnknown ? "unknown" : count(region.requestsPerSecond)) },
  { title: "to bring its clients back", kind: "wide", cell: (region) =>
    region.drained && actionOrCommand("undrainRegion", { region: region.name }, fleet) },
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
