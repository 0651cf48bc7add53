// Which nodes need attention, by region. Healthy ones are counted, and listed on request.

import { h, name } from "./dom.js";
import { count, duration, isKnown, plural, time, visible } from "./format.js";
import { next } from "./commands.js";
import { regionName } from "./matrix.js";
import { regionOrder } from "./order.js";
import { mayOperate } from "./rights.js";

/** States of nodes that need nobody. */
const QUIET = new Set(["live", "shut_down", "draining", "unknown"]);
const WORDS = {
  live: "live", silent: "silent", behind: "behind", draining: "draining", gone: "gone",
  shut_down: "shut down", rejecting: "rejects a rule", alarm: "alarm",
  no_neighbours: "no neighbours", unknown: "no report",
};
const KINDS = { live: "good", draining: "off", shut_down: "off", unknown: "off", gone: "bad", alarm: "bad",
  rejecting: "bad" };

export const needsAttention = (node) => !QUIET.has(node.state ?? "live");

export function nodes(fleet, ui) {
  const all = fleet.nodes ?? [];
  const total = fleet.nodesTotal ?? all.length;
  if (total === 0) return [];
  const byRegion = Map.groupBy
    ? Map.groupBy(all, (node) => node.region ?? "") : groupBy(all, (node) => node.region ?? "");
  const summaries = new Map((fleet.regions ?? []).map((region) => [region.name, region]));
  for (const name of byRegion.keys()) if (!summaries.has(name)) summaries.set(name, { name });
  const order = regionOrder(fleet);
  const regions = [...summaries.values()].map((region) => {
    const listed = byRegion.get(region.name) ?? [];
    return { ...region, listed, troubled: listed.filter(needsAttention) };
  });
  const attention = (region) => Math.max(region.attention ?? 0, region.troubled.length);
  regions.sort((a, b) => (attention(b) > 0) - (attention(a) > 0)
    || order.indexOf(a.name) - order.indexOf(b.name));
  const troubled = regions.reduce((sum, region) => sum + attention(region), 0);
  return [
    h("h2", {}, troubled === 0 ? `${plural(total, "node")}, all healthy`
      : `${plural(troubled, "node needs", "nodes need")} attention, of ${count(total)}`),
    h("div", { class: "regions" }, regions.map((region) => group(region, attention(region),
      fleet, ui))),
  ];
}

function groupBy(all, key) {
  const groups = new Map();
  for (const one of all) groups.set(key(one), [...(groups.get(key(one)) ?? []), one]);
  return groups;
}

function group(region, attention, fleet, ui) {
  const open = `region ${region.name}`;
  const isOpen = ui.open.has(open);
  const total = region.nodes ?? region.listed.length;
  const shown = isOpen ? region.listed : region.troubled;
  return h("div", { class: shown.length > 0 || isOpen ? "region open" : "region", "data-key": open },
    h("button", { class: "summary", "data-do": "toggle", "data-open": open,
      "aria-expanded": String(isOpen) },
    h("b", {}, name(regionName(region.name))),
    attention ? h("span", { class: "warn" }, `${attention} of ${plural(total, "node")}`)
      : h("span", {}, plural(total, "node"))),
    shown.length > 0 ? h("ul", {}, shown.map((node) => item(node, fleet))) : null,
    isOpen && region.listed.length < total ? h("p", { class: "note" },
      `${plural(total - region.listed.length, "healthy node")} not listed here. `,
      h("code", {}, "tradewind status"), " lists all.") : null);
}

function item(node, fleet) {
  const state = node.state ?? "live";
  const isDrained = node.draining ?? false;
  const drained = isDrained && state !== "draining" ? "draining, too" : "";
  const relay = node.relayAddress ? `relay on ${visible(node.relayAddress)}` : "";
  const seen = isKnown(node.lastMessageAt) && needsAttention(node)
    ? `last message ${time(node.lastMessageAt)}` : "";
  return h("li", { "data-key": node.name },
    h("span", { class: "name" }, name(visible(node.name))),
    h("span", { class: `state ${KINDS[state] ?? "warn"}` }, WORDS[state] ?? visible(state)),
    h("span", { class: "about" }, h("span", {}, [visible(node.detail), drained, seen, relay]
      .filter(Boolean).join(", ")), node.next ? next(node.next) : null),
    h("span", { class: "number" }, isKnown(node.requestsPerSecond)
      ? `${count(node.requestsPerSecond)} req/s` : ""),
    h("span", { class: "number" }, isKnown(node.p99Ms) ? `p99 ${duration(node.p99Ms)}` : ""),
    mayOperate(fleet) && state !== "gone" && state !== "shut_down"
      ? h("button", { "data-do": isDrained ? "undrain" : "drain", "data-node": node.name },
        isDrained ? "Undrain …" : "Drain …") : h("span"));
}
