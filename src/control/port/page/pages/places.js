// Where the requests of one rule go wrong: at which nodes, at which targets, and for which paths.

import { h, name } from "../base/dom.js";
import { count, duration, percent, regionName, shortUrl, someOf, sumOf, time, visible, words } from "../base/format.js";
import { failures, isTrouble, nodeLink, regionLink, ruleLink, shortened, sorted, state, table } from "../base/tables.js";
import { targetLink, targetReason, targetRoles, targetStyle } from "../base/targets.js";
import { mergedFlows } from "../graphics/matrix.js";
import { byLosses, outcomeColumns } from "./losses.js";

const ROWS = 12;
/** The replicas of a target, or the values of a trait, that are named. */
const NAMED = 6;
/** Beside its region, a node gets a row if it loses this many times the region's share. */
const OUTLIER_FACTOR = 1.5;

const rateColumn = ({ passes }) =>
  ({ title: passes ? "new/s" : "req/s", kind: "number", cell: (row) => count(row.requestsPerSecond) });

/** The worst first. */
export const originsOf = ({ id, action, protection, origins = [] }, fleet) =>
  byLosses(origins.map((origin) => ({ ...origin, id, action, protection }))
    .sort((one, other) => (one.node ?? one.region).localeCompare(other.node ?? other.region)), fleet);

/** A row for each node, or else for each region and for the nodes that are worse than theirs. */
export function originTable(rule, fleet, ui) {
  const all = originsOf(rule, fleet);
  const nodes = all.filter((row) => row.node);
  const standsOut = ({ region, lost }) => lost.tone !== "good"
    && lost.share > OUTLIER_FACTOR * all.find((row) => !row.node && row.region === region).lost.share;
  const rows = nodes.length <= ROWS ? nodes : [...nodes.filter(standsOut), ...all.filter((row) => !row.node)];
  const { shown, more } = shortened(rows, ROWS, "origins", ui);
  const { rejected, ...others } = outcomeColumns(fleet);
  return [table("origins", [
    { title: "arrives at", cell: ({ node, region }) =>
      (node ? [nodeLink(node), h("small", {}, " ", name(visible(region)))] : ["region ", regionLink(region)]) },
    { title: "its region sends to", cell: ({ region }) => destinations(region, fleet) },
    rateColumn(rule),
    ...Object.values(rule.passes ? others : { ...others, rejected }),
  ], shown, { key: (row) => `${row.region} ${row.node}` }), more];
}

/** Such as "fra 90 % (4 ms), iad 10 % (95 ms)". */
function destinations(from, { flows, targets }) {
  const rate = (some) => sumOf(some, (flow) => flow.requestsPerSecond);
  const sent = flows.filter((flow) => flow.region === from);
  const groups = [...Map.groupBy(sent, (flow) => targets[flow.target]?.region)].sort((a, b) => rate(b[1]) - rate(a[1]));
  return someOf(groups.map(([to, some]) => {
    const { latencyMs } = mergedFlows(some);
    return `${regionName(to)} ${percent(rate(some) / rate(sent))}${latencyMs ? ` (${duration(latencyMs)})` : ""}`;
  }), 3);
}

export function traitTable({ traits = [] }) {
  // A status of 0 means that the fault does not show in it.
  const values = (...dimensions) => ([, own]) =>
    someOf(own.filter((it) => dimensions.includes(it.dimension) && it.value !== "0").map((it) => it.value), NAMED);
  return table("traits", [
    { title: "outcome", cell: ([outcome]) => words(outcome) },
    { title: "usual status", cell: values("status") },
    { title: "paths", cell: (row) => name(values("path")(row) || "none stands out") },
    { title: "servers", cell: values("replica", "target") },
    { title: "filter", cell: values("filter") },
    { title: "clients", cell: values("tenant", "network") },
  ], [...Map.groupBy(traits, (it) => it.outcome)], { key: ([outcome]) => outcome });
}

/** When the nodes moved the rule's requests or changed their view of a target, and why. The newest first. */
export function balanceChangeTable({ balanceChanges = [] }) {
  return table("balance-changes", [
    { title: "time", cell: ({ at }) => time(at) },
    { title: "node", cell: ({ node }) => nodeLink(node) },
    { title: "change", cell: ({ text }) => visible(text) },
  ], balanceChanges.toReversed(), { key: ({ at, node, text }) => `${at} ${node} ${text}` });
}

export function targetTable(rule, { targets, flows }, data, ui) {
  const total = sumOf(targets, (target) => target.requestsPerSecond);
  const rows = targets.map((target, index) => {
    const row = { ...mergedFlows(flows.filter((flow) => flow.target === index)), ...target };
    const isUnused = total > 0 && row.requestsPerSecond === 0 && !row.connections && !row.fault && !row.detail;
    const role = targetRoles({ roles: row.roles?.filter((it) => it.rule === rule.id) });
    const reason = isUnused ? whyUnused(row, data) : targetReason(row);
    return { ...row, share: row.requestsPerSecond / total || 0, tone: targetStyle(row).tone,
      reason: role && !row.fault ? role : reason };
  }).sort((one, other) => isTrouble(other.tone) - isTrouble(one.tone));
  const { shown, more } = shortened(sorted(rows, targetColumns(rule)), ROWS, "targets", ui);
  return [table("targets", targetColumns(rule), shown, { key: (row) => row.url }), more];
}

function whyUnused(target, data) {
  const written = data?.targets?.find(({ url }) => url === target.url);
  if (data?.health?.active?.selectsRole) return "not used: it has another role";
  if (written?.leaving) return "not used: it is leaving";
  return written?.priority > 0 ? `not used: a standby with priority ${written.priority}`
    : "not used: the nodes prefer other targets";
}

const targetColumns = (rule) => [
  { title: "target", sort: "target", by: (row) => row.url, cell: (row) =>
    [targetLink(row.url), h("small", {}, ` ${visible(row.region)}`)] },
  { title: "state", cell: ({ tone, reason }) => state(tone, reason) },
  { title: "replicas", cell: replicaStates },
  { title: "share", kind: "share", sort: "share", by: (row) => row.share, cell: ({ share }) =>
    [percent(share), h("div", { class: "bar", vars: { share } })] },
  { title: "open", kind: "number", cell: (row) => rule.passes && count(row.connections?.open ?? 0) },
  rateColumn(rule),
  { title: "failed", kind: "number", sort: "failed", by: (row) => row.failedShare, cell: (row) =>
    failures(row) },
  { title: "latency", kind: "number", sort: "latency", by: (row) => row.latencyMs, cell: (row) =>
    duration(row.latencyMs) },
];

function replicaStates({ replicas = [] }) {
  const line = ({ address, state: word, unusedAt = [] }) => h("div", {}, word === "ok" ? visible(address)
    : state(word === "out_of_service" ? "off" : "bad", `${visible(address)} ${words(word)} at ${someOf(unusedAt, 2)}`));
  return [replicas.toSorted((one, other) => (one.state === "ok") - (other.state === "ok")).slice(0, NAMED).map(line),
    replicas.length > NAMED && `and ${count(replicas.length - NAMED)} more`];
}

/** The targets of a rule's pools, by the rule that added them. */
export function poolSources({ pools }) {
  return (pools ?? []).flatMap((pool) => pool.sources.map(({ rule, urls, targetsTotal }) =>
    h("p", { class: "note" }, ruleLink(rule), " adds to pool ", name(visible(pool.name)),
      `: ${urls.map((url) => visible(shortUrl(url))).join(", ")}`,
      targetsTotal > urls.length ? ` and ${count(targetsTotal - urls.length)} more` : null)));
}
