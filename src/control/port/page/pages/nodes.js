// The page of all nodes: their regions, the nodes with those in trouble first, and node groups.

import { conditionLabel } from "../base/conditions.js";
import { actionButton } from "../base/dialog.js";
import { h, name } from "../base/dom.js";
import { selectionOf } from "../base/fetched.js";
import { count, date, duration, isKnown, plural, regionName, relative, sumOf, UNKNOWN, visible }
  from "../base/format.js";
import { parameter, regionUrl } from "../base/routes.js";
import { failures, needAttention, nodeLink, note, searchHead, searchNote, section, shortened, table }
  from "../base/tables.js";
import { regionsOutOfService } from "./regions.js";

const ROWS = 50;
const GROUP_ROWS = 10;
/** `check` warns this long before a token expires. */
const TOKEN_WARNING = 14 * 86_400_000;
const PROVISIONAL = "serves clients, but no orchestrator has certified it yet";

export function nodesPage(fleet, ui) {
  const { regions = [], nodesTotal = 0 } = fleet;
  const { nodes = [], total, failure } = selectionOf("nodes", fleet);
  const troubled = sumOf(regions, (region) => region.attention);
  const { shown, more } = shortened(nodes, ROWS, "nodes", ui);
  const chosen = regions.find((region) => parameter("search") === `[${region.name}]`);
  return [
    searchHead(needAttention(troubled, nodesTotal, "node"),
      "name, region, state or version"),
    h("div", { class: "chips", "data-key": "regions" },
      regions.map((region) => regionChip(region, region === chosen)),
      chosen?.name && !chosen.drained && actionButton("drainRegion", { region: chosen.name }, fleet)),
    regionsOutOfService(fleet),
    section("Node groups", groupTable(fleet, ui)),
    table("nodes", columns(fleet), shown, { key: (node) => node.name }),
    more,
    failure ? note(failure) : nodesTotal > 0 && searchNote(nodes.length, total),
  ];
}

function regionChip(region, isChosen) {
  return h("a", { class: "card", href: isChosen ? "#nodes" : regionUrl(region.name),
    "aria-current": isChosen && "true" },
  h("b", {}, name(regionName(region.name))), ` ${plural(region.nodes, "node")}`,
  region.attention > 0 && h("span", { class: "warn" }, `, ${count(region.attention)} in trouble`));
}

const columns = (fleet) => [
  { title: "node", sort: "name", cell: (node) => nodeLink(node.name) },
  { title: "region", kind: "narrow", sort: "region", cell: (node) => name(regionName(node.region)) },
  { title: "state", kind: "narrow", sort: "state", cell: (node) => conditionLabel(node.condition) },
  { title: "detail", cell: (node) => nodeDetail(node, fleet) },
  { title: "revision", kind: "number", sort: "revision", cell: (node) => String(node.revision ?? UNKNOWN) },
  { title: "req/s", kind: "number", sort: "requests", cell: (node) => count(node.requestsPerSecond) },
  { title: "failed", kind: "number", sort: "failed", cell: (node) => failures(node) },
  { title: "p99", kind: "number", sort: "p99", cell: (node) => duration(node.p99Ms) },
];

export function nodeDetail(node, fleet) {
  return [
    visible(node.detail),
    node.state === "provisional" && PROVISIONAL,
    node.draining && node.condition !== "draining" && "drained, too",
    node.programVersion && node.programVersion !== fleet.source?.programVersion
      && `runs ${visible(node.programVersion)}`,
  ].filter(Boolean).join(", ");
}

function groupTable(fleet, ui) {
  const groups = (fleet.groups ?? []).toSorted((one, other) =>
    isTroubled(other, fleet) - isTroubled(one, fleet));
  const { shown, more } = shortened(groups, GROUP_ROWS, "groups", ui);
  return [table("groups", groupColumns(fleet), shown, { key: (group) => group.name }), more];
}

const isEmptied = (group) => group.nodes === 0 && group.lost > 0;
const isExpiring = (group, fleet) =>
  isKnown(group.tokenExpiresAt) && group.tokenExpiresAt - fleet.at < TOKEN_WARNING;
const isTroubled = (group, fleet) =>
  group.attention > 0 || isEmptied(group) || isExpiring(group, fleet);

const groupColumns = (fleet) => [
  { title: "group", cell: (group) => [
    h("a", { href: `#nodes?search=${encodeURIComponent(group.name)}` }, name(visible(group.name))),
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
