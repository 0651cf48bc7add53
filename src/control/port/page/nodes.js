// Which nodes need attention, by region and by group. Healthy ones are counted, and listed on request.

import { command, next } from "./commands.js";
import { h, name } from "./dom.js";
import { count, date, duration, isKnown, plural, relative, time, visible, words }
  from "./format.js";
import { regionName } from "./matrix.js";
import { regionOrder } from "./order.js";
import { isNotReady } from "./regions.js";
import { mayOperate } from "./rights.js";
import { needAttention, shortened, table } from "./tables.js";

/** States of nodes that need nobody. */
const QUIET = new Set(["live", "shut_down", "draining", "unknown"]);
const WORDS = new Map([["rejecting", "rejects a rule"], ["unknown", "no report"]]);
const TONES = new Map([
  ["live", "good"], ["draining", "off"], ["shut_down", "off"], ["unknown", "off"], ["lost", "off"],
  ["gone", "bad"], ["alarm", "bad"], ["rejecting", "bad"],
]);
const PROVISIONAL = "serves clients, but no orchestrator has certified it yet";
/** Nodes in trouble that a closed region or group lists. */
const TROUBLED_ROWS = 5;
/** Groups that are shown at first. */
const GROUP_ROWS = 10;
/** `check` warns this long before a token expires. */
const TOKEN_WARNING = 14 * 86_400_000;

/** A node of a group comes and goes: one that is lost needs nobody. */
const isLost = (node) => Boolean(node.group) && !node.fedBy && ["gone", "silent"].includes(node.state);

const needsAttention = (node) => !QUIET.has(node.state ?? "live") && !isLost(node);

export function nodes(fleet, ui) {
  const all = fleet.nodes ?? [];
  const total = fleet.nodesTotal ?? all.length;
  const groups = fleet.groups ?? [];
  if (total === 0 && groups.length === 0) return [];
  const regions = regionsOf(fleet);
  const troubled = regions.reduce((sum, region) => sum + region.attention, 0);
  const lost = groups.reduce((sum, group) => sum + (group.lost ?? 0), 0);
  const isAllHealthy = total > 0 && lost === 0 && !regions.some(isNotReady);
  const { shown, more } = shortened([...groups].sort((one, other) =>
    isTroubled(other, fleet) - isTroubled(one, fleet)), GROUP_ROWS, "groups", ui);
  return [
    h("h2", {}, troubled === 0 ? `${plural(total, "node")}${isAllHealthy ? ", all healthy" : ""}`
      : needAttention(troubled, total, "node")),
    h("div", { class: "regions" }, regions.map((region) => regionBlock(region, fleet, ui))),
    table("groups", groupColumns(fleet, ui), shown, {
      key: groupKey, below: (group) => groupNodes(group, fleet, ui),
    }),
    more,
  ];
}

/** Each region with its listed nodes; those that need attention first. */
function regionsOf(fleet) {
  const regions = new Map((fleet.regions ?? []).map((one) => [one.name, { ...one, listed: [] }]));
  for (const node of fleet.nodes ?? []) {
    const region = node.region ?? "";
    if (!regions.has(region)) regions.set(region, { name: region, listed: [] });
    regions.get(region).listed.push(node);
  }
  for (const region of regions.values()) {
    region.attention = Math.max(region.attention ?? 0, region.listed.filter(needsAttention).length);
  }
  const order = regionOrder(fleet);
  return [...regions.values()].sort((a, b) => (b.attention > 0) - (a.attention > 0)
    || order.indexOf(a.name) - order.indexOf(b.name));
}

function regionBlock(region, fleet, ui) {
  const open = `region ${region.name}`;
  const isOpen = ui.open.has(open);
  const total = region.nodes ?? region.listed.length;
  const groups = new Set(fleet.groups?.map((group) => group.name));
  const own = region.listed.filter((node) => !groups.has(node.group));
  const hasGroups = fleet.groups?.some((group) => (group.region ?? "") === region.name);
  const list = nodeList(own, isOpen, fleet);
  const condition = region.drained ? ", drained" : isNotReady(region) ? ", not ready" : "";
  return h("div", { class: list || isOpen ? "region open" : "region", "data-key": open },
    h("button", { class: "summary", "data-do": "toggle", "data-open": open,
      "aria-expanded": String(isOpen) },
    h("b", {}, name(regionName(region.name))),
    h("span", { class: region.attention > 0 ? "warn" : null },
      region.attention > 0 ? `${region.attention} of ` : "", plural(total, "node"), condition)),
    list,
    isOpen && hasGroups ? h("p", { class: "note" }, "The nodes of groups are listed below.") : null,
    isOpen && !hasGroups ? unlisted(total - region.listed.length) : null);
}

const groupKey = (group) => `group ${group.name}`;
const isEmptied = (group) => group.nodes === 0 && group.lost > 0;
const isExpiring = (group, fleet) =>
  isKnown(group.tokenExpiresAt) && group.tokenExpiresAt - fleet.at < TOKEN_WARNING;
const isTroubled = (group, fleet) =>
  group.attention > 0 || isEmptied(group) || isExpiring(group, fleet);

const groupColumns = (fleet, ui) => [
  { title: "group", cell: (group) => [
    h("button", { class: "rule", "data-do": "toggle", "data-open": groupKey(group),
      "aria-expanded": String(ui.open.has(groupKey(group))) }, name(visible(group.name))),
    h("small", {}, " ", name(regionName(group.region))),
  ] },
  { title: "nodes", kind: "wide", cell: (group) => [
    h("span", { class: isEmptied(group) ? "bad" : null }, plural(group.nodes ?? 0, "node")),
    group.attention > 0
      ? h("span", { class: "warn" }, `, ${plural(group.attention, "needs", "need")} attention`) : null,
    group.lost > 0 ? h("span", { class: "off" }, `, ${count(group.lost)} lost`) : null,
  ] },
  { title: "join token", kind: "last", cell: (group) => tokenOf(group, fleet) },
];

function tokenOf(group, fleet) {
  const expiry = group.tokenExpiresAt;
  if (!isKnown(expiry)) return null;
  if (!isExpiring(group, fleet)) return h("span", { class: "off" }, `valid until ${date(expiry)}`);
  return expiry <= fleet.at ? h("span", { class: "bad" }, `expired ${relative(expiry, fleet.at)}`)
    : h("span", { class: "warn" }, `expires ${relative(expiry, fleet.at)}`);
}

function groupNodes(group, fleet, ui) {
  const isOpen = ui.open.has(groupKey(group));
  const listed = (fleet.nodes ?? []).filter((node) => node.group === group.name);
  return [
    nodeList(listed, isOpen, fleet),
    isOpen ? unlisted(group.nodes - listed.filter((node) => !isLost(node)).length) : null,
  ];
}

/** All of these nodes if `isOpen`, else the first ones that need attention. */
function nodeList(listed, isOpen, fleet) {
  const troubled = listed.filter(needsAttention);
  const shown = isOpen ? listed : troubled.slice(0, TROUBLED_ROWS);
  const hidden = troubled.length - shown.length;
  return shown.length === 0 ? null : [
    h("ul", { class: "nodes" }, shown.map((node) => item(node, fleet))),
    hidden > 0 ? h("p", { class: "note" },
      `${plural(hidden, "more node needs", "more nodes need")} attention.`) : null,
  ];
}

function unlisted(number) {
  return number > 0 ? h("p", { class: "note rest" },
    `${plural(number, "node is", "nodes are")} not listed here.`, command("tradewind status")) : null;
}

function item(node, fleet) {
  const state = (node.fedBy && "fed") || (isLost(node) && "lost") || (node.state ?? "live");
  const isDrained = node.draining ?? false;
  const about = [
    visible(node.detail),
    state === "provisional" && PROVISIONAL,
    isDrained && state !== "draining" && "draining, too",
    isKnown(node.lastMessageAt) && (needsAttention(node) || isLost(node))
      && `last message ${time(node.lastMessageAt)}`,
    node.relayAddress && `relay on ${visible(node.relayAddress)}`,
    node.programVersion && node.programVersion !== fleet.source?.programVersion
      && `runs ${visible(node.programVersion)}`,
  ];
  return h("li", { "data-key": node.name },
    h("span", { class: "name" }, name(visible(node.name))),
    h("span", { class: `state ${TONES.get(state) ?? "warn"}` }, WORDS.get(state) ?? words(state)),
    h("span", { class: "about" }, h("span", {}, about.filter(Boolean).join(", ")),
      node.next ? next(node.next) : null),
    h("span", { class: "number" }, isKnown(node.requestsPerSecond)
      ? `${count(node.requestsPerSecond)} req/s` : ""),
    h("span", { class: "number" }, isKnown(node.p99Ms) ? `p99 ${duration(node.p99Ms)}` : ""),
    mayOperate(fleet) && !["gone", "lost", "shut_down"].includes(state)
      ? h("button", { "data-do": isDrained ? "undrain" : "drain", "data-node": node.name },
        isDrained ? "Undrain …" : "Drain …") : h("span"));
}
