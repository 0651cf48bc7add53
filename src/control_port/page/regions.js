// Regions that clients are steered away from: drained ones, and those whose nodes are not ready.

import { command } from "./commands.js";
import { h, name } from "./dom.js";
import { count, isKnown, plural, time, visible, words } from "./format.js";
import { regionName } from "./matrix.js";
import { option } from "./shell.js";
import { state, table } from "./tables.js";

const CAUSES = new Map([
  ["draining", "they are draining"],
]);

export function regionsOutOfService(fleet) {
  const regions = (fleet.regions ?? []).filter((region) => region.drained || region.notReady);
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
  { title: "why", kind: "wide", cell: (region) =>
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
  const failing = Array.isArray(notReady.nodes) ? notReady.nodes.length : notReady.nodes;
  const cause = CAUSES.get(notReady.cause) ?? words(notReady.cause);
  return `503 for readiness checks at ${count(failing)} of ${plural(nodes ?? failing, "node")}`
    + `${cause ? `: ${cause}` : ""}`;
}
