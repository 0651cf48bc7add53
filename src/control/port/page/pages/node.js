// The page of one node: its process, its chart, its feed, its neighbours, and its latencies to targets.

import { command, next } from "../base/commands.js";
import { conditionLabel, isAbsent, styleOf } from "../base/conditions.js";
import { actionButton } from "../base/dialog.js";
import { h, name } from "../base/dom.js";
import { detailOf } from "../base/fetched.js";
import { count, duration, isKnown, regionName, relative, size, visible, words } from "../base/format.js";
import { option } from "../base/shell.js";
import { facts, failures, nodeLink, note, regionLink, section, sorted, table } from "../base/tables.js";
import { targetLink } from "../base/targets.js";
import { problemTable } from "./problems.js";
import { nodeChart } from "./history.js";
import { nodeDetail } from "./nodes.js";

const NEIGHBOUR_KINDS = new Map([
  ["near", "among the nearest"], ["far", "chosen at random"], ["fixed", "configured"],
  ["inbound", "it chose this node"],
]);
const LATENCY_SOURCES = new Map([["peer", "learnt from a neighbour"], ["default", "not measured yet"]]);
/** Links that are older than this are marked as such. */
const OLD_LINKS = 15_000;

export function nodePage(id, fleet, ui) {
  const { value, failure } = detailOf("nodes", id, fleet);
  const node = value?.nodes.find((one) => one.name === id);
  const title = h("h2", {}, h("span", {}, "Node "), name(visible(id)));
  if (!node) return [title, note(value ? "The fleet has no node with this name." : failure ?? "Loading …")];
  const condition = node.condition;
  // The problems of its state are shown with that state.
  const problems = (fleet.problems ?? []).filter((it) => (it.nodes ?? [it.node]).includes(id) && it.next !== node.next);
  const detail = nodeDetail(node, fleet);
  return [
    h("div", { class: "head" }, title, !isAbsent(condition)
      && actionButton(node.draining ? "undrain" : "drain", { node: id }, fleet)),
    facts([
      ["State", conditionLabel(condition)],
      ["Region", [regionLink(node.region),
        fleet.regions?.some((it) => it.drained && it.name === node.region) && ", which is drained"]],
      ["Node group", visible(node.group)],
      ["Requests/s", count(node.requestsPerSecond)],
      ["Failed", failures(node)],
      ["p99", duration(node.p99Ms)],
    ]),
    node.next ? h("div", { class: `card banner is-${styleOf(condition).tone}`, "data-key": "state" },
      h("p", {}, detail), h("div", { class: "remedy" }, h("div", { class: "advice" }, next(node.next))))
      : detail && note(detail),
    problemTable(problems, fleet, ui),
    nodeChart(id, fleet, ui),
    section("Process", processFacts(node, value.at)),
    section("Feed", feed(node, fleet)),
    node.links ? links(node, value.at) : section("Neighbours and targets",
      note("This node has not reported them here. Its own dashboard is at its peer port.")),
  ];
}

function processFacts(node, now) {
  const { startedAt, memoryBytes, memoryLimitBytes, connections } =
    (!isAbsent(node.condition) && node.links?.process) || {};
  return facts([
    ["Clients connect to", visible(node.addresses?.traffic.join(", "))],
    ["Named ports", node.addresses?.ports && visible(node.addresses.ports.join(", "))],
    ["Peer address", visible(node.addresses?.peer)],
    ["Relay", visible(node.relayAddress)],
    ["Version", visible(node.programVersion)],
    ["Uptime", isKnown(startedAt) && duration(Math.round((now - startedAt) / 1_000) * 1_000)],
    ["Memory", isKnown(memoryBytes)
      && [size(memoryBytes), isKnown(memoryLimitBytes) && h("small", {}, ` of ${size(memoryLimitBytes)}`)]],
    ["Connections", isKnown(connections) && count(connections)],
  ]);
}

function feed(node, fleet) {
  const { arrival, revision, lastMessageAt } = node;
  const missing = fleet.position?.revision - revision;
  const origins = {
    stream: "the orchestrator’s stream",
    neighbour: ["its neighbours", node.fedBy && ["; ", nodeLink(node.fedBy), " reports for it"]],
    none: fleet.source?.standalone ? "its rules file or its own API" : "nowhere",
  };
  return facts([
    ["Gets its rules from", origins[node.feed] ?? "unknown"],
    ["Revision", isKnown(revision)
      && [String(revision), missing > 0 && h("span", { class: "warn" }, `, ${count(missing)} behind`)]],
    ["It arrived", isKnown(arrival?.afterMs)
      && `after ${duration(arrival.afterMs)}, ${arrival.byStream ? "over the stream" : "from a neighbour"}`],
    ["Last message", isKnown(lastMessageAt) && relative(Math.min(lastMessageAt, fleet.at), fleet.at)],
  ]);
}

function links(node, now) {
  const { at, neighbours, targets, moreTargets } = node.links;
  const nearestFirst = (items, key) => items.toSorted((a, b) => (a[key] ?? Infinity) - (b[key] ?? Infinity));
  const columns = latencyColumns(now - at, Math.max(...targets.map((target) => target.latencyMs)));
  return [
    now - at > OLD_LINKS && note(`The node reported the following ${relative(at, now)}.`),
    h("div", { class: "halves", "data-key": "links" },
      section("Neighbours", table("peers", NEIGHBOUR_COLUMNS,
        sorted(nearestFirst(neighbours, "rttMs"), NEIGHBOUR_COLUMNS), { key: (one) => one.name })
        ?? note("It has no neighbours.")),
      section("Latency to targets", table("latencies", columns,
        sorted(nearestFirst(targets, "latencyMs"), columns), { key: (one) => one.url })
        ?? note("Its rules have no targets."),
      moreTargets && note("These are the targets of its busiest rules. For all: ",
        command(`tradewind latency ${option("--node", node.name)}`)))),
  ];
}

const NEIGHBOUR_COLUMNS = [
  { title: "node", sort: "name", by: (one) => one.name, cell: (one) => (one.condition
    ? [nodeLink(one.name), h("small", {}, ` ${regionName(one.region)}`)] : name(visible(one.name))) },
  { title: "state", kind: "narrow", cell: (one) => one.condition && conditionLabel(one.condition) },
  { title: "why", kind: "narrow", cell: (one) => NEIGHBOUR_KINDS.get(one.kind) ?? words(one.kind) },
  { title: "round trip", kind: "number", sort: "rtt", by: (one) => one.rttMs,
    cell: (one) => duration(one.rttMs) },
];

const latencyColumns = (reportAge, slowest) => [
  { title: "target", sort: "target", by: (one) => one.url, cell: (one) => [targetLink(one.url),
    one.handicap && h("small", { class: "line-of-text warn" }, visible(one.handicap))] },
  { title: "latency", sort: "latency", by: (one) => one.latencyMs, cell: (one) => one.latencyMs > 0
    && [duration(one.latencyMs), h("div", { class: "bar", vars: { share: one.latencyMs / slowest || 0 } })] },
  { title: "age", sort: "age", by: (one) => one.ageMs, cell: (one) =>
    LATENCY_SOURCES.get(one.source) ?? `measured ${relative(0, one.ageMs + reportAge)}` },
];
