// The page of one rule: the way of its requests, its outcomes, chart and targets, its YAML and its history.

import { block } from "../base/commands.js";
import { actionButton, actionOrCommand } from "../base/dialog.js";
import { difference, yaml } from "../base/diff.js";
import { h, name, withCode } from "../base/dom.js";
import { contentOf, detailOf, rulesWith, storedRule, versionsOf } from "../base/fetched.js";
import { count, duration, percent, regionName, shortUrl, sumOf, time, visible } from "../base/format.js";
import { facts, failures, isTrouble, note, regionLink, ruleLink, section, shortened, sorted, state,
  table } from "../base/tables.js";
import { targetLink, targetReason, targetStyle } from "../base/targets.js";
import { matrix, mergedFlows } from "../graphics/matrix.js";
import { cacheResults } from "./cache.js";
import { tlsOfRule } from "./certificates.js";
import { reach } from "./changes.js";
import { problemList } from "./health.js";
import { ruleChart } from "./history.js";
import { ruleTone } from "./refusals.js";
import { rollouts } from "./rollouts.js";
import { ruleAction, ruleLabels, ruleMatch } from "./rules.js";

const TARGET_ROWS = 12;

export function rulePage(id, fleet, ui) {
  const { value, failure } = detailOf("rules", id, fleet);
  const rule = value?.rules.find((one) => one.id === id);
  const title = h("h2", {}, h("span", {}, rule?.action === "site" ? "Site " : "Rule "), name(visible(id)),
    rule && h("small", {}, ` version ${rule.version}`));
  if (!value) return [title, note(failure ?? "Loading …")];
  if (!rule) return [title, note("The fleet has no rule with this id."), ruleHistory(id, fleet, ui)];
  const { targets, flows } = value;
  const regions = (fleet.regions ?? []).map((region) => ({ ...region,
    requestsPerSecond: sumOf(flows, (flow) => flow.region === region.name && flow.requestsPerSecond) }));
  const own = { ...fleet, targets, flows, regions };
  const isRelated = (problem) => [id, ...(rule.sites ?? [])].includes(problem.rule)
    || targets.some((target) => target.url === problem.target);
  const stored = storedRule(id, fleet);
  return [
    h("div", { class: "head" }, title, h("div", { class: "buttons" }, rollbackButton(id, fleet), ruleButtons(rule, fleet))),
    problemList((fleet.problems ?? []).filter(isRelated), fleet),
    fleet.maintenance?.filter((host) => host === "*" || rule.hosts?.includes(host)).map((host) =>
      h("p", { class: "card banner is-warn" },
        `${visible(host)} is in maintenance, so its rules do not serve.`)),
    way(rule, own),
    rollouts(fleet.rollouts?.filter((it) => it.rules.includes(id) || it.id === stored?.rollout?.id)),
    section("What the rollout changes", stored?.rollout && difference(stored.data, stored.rollout.data)),
    section("Outcomes", !["pool", "drain", "ready"].includes(rule.action) && outcomes(rule, fleet)),
    !["pool", "drain", "ready", "site"].includes(rule.action) && ruleChart(id, "Requests", fleet, ui),
    section("Used by", users(rule, fleet)),
    section(stored?.rollout ? "Targets at the nodes with the old version" : "Targets",
      targetTable(own, stored?.data, ui), poolSources(rule)),
    section("Places", placeTable(own, ui)),
    section("By region", regions.length > 1 && flows.length > 0 && matrix(own, ui)),
    h("div", { class: "halves", "data-key": "file" },
      section("YAML", stored?.data && block(`${yaml({ id, data: stored.data }).map(visible).join("\n")}\n`)),
      ruleHistory(id, fleet, ui)),
  ];
}

/** Back to the version before the newest one. */
function rollbackButton(id, fleet) {
  const previous = versionsOf(id, fleet).versions?.[1];
  return previous?.data && actionButton("rollback", { rule: id, to: previous.version }, fleet);
}

function ruleButtons({ action, hosts = [], filters }, fleet) {
  const host = hosts[0];
  const held = hosts.find((one) => fleet.maintenance?.includes(one));
  if (held || action === "maintenance") return actionButton("endMaintenance", { host: held ?? "*" }, fleet);
  return [
    filters?.some(({ kind }) => kind === "cache") && actionButton("purge", { scope: "prefix", host }, fleet),
    host && actionButton("beginMaintenance", { host }, fleet),
  ];
}

function way(rule, fleet) {
  const step = (title, ...content) => h("li", { class: "card" }, h("h3", {}, title), content);
  const orNone = (items) => (items?.length > 0 ? items : h("span", { class: "off" }, "none"));
  const takesRequests = !["drain", "pool"].includes(rule.action);
  return h("ol", { class: "way", "data-key": "way", "aria-label": "The way of a request" },
    takesRequests && [
      step("Match", h("div", { class: "matches" }, ruleMatch(rule, Infinity), tlsOfRule(rule, fleet))),
      rule.action !== "site" && step("Sites", orNone(rule.sites?.map((site) => h("div", {}, ruleLink(site))))),
      step("Filters, in order", orNone(rule.filters?.map(({ kind, text, from }) => h("div", {},
        h("code", { class: "tag" }, visible(kind)), withCode(text),
        from !== rule.id && h("small", {}, " from ", name(visible(from))))))),
    ],
    step(rule.action === "forward" ? "Forwards to" : "Action",
      ruleAction(rule, fleet), ruleLabels(rule, fleet)));
}

/** The listed rules that a site applies to, or that use a pool. Their pages show its targets. */
function users({ id, pool, rulesAffected }, fleet) {
  const found = pool
    ? rulesWith(pool.name, fleet)?.filter((one) => one.pools?.some((it) => it.name === pool.name))
    : fleet.rules?.filter((one) => one.sites?.includes(id));
  return found?.length > 0 && h("p", {}, found.map((one, at) => [at > 0 && ", ", ruleLink(one.id)]),
    rulesAffected > found.length && ` and ${count(rulesAffected - found.length)} more`);
}

function outcomes(rule, fleet) {
  const counted = rule.filters?.some(({ kind }) => ["passthrough", "tcp"].includes(kind)) ? "New connections" : "Requests";
  const open = ["Open connections", rule.connections && count(rule.connections.open)];
  if (!(rule.requestsPerSecond > 0)) {
    return rule.connections ? facts([open]) : note(`No ${counted.toLowerCase()} in the last ${duration(fleet.windowMs)}.`);
  }
  const { failedShare, rejectedShare, refusedShare, abandonedShare } = rule;
  const served = 1 - sumOf([failedShare, rejectedShare, refusedShare, abandonedShare], (share) => share);
  const cached = fleet.cache?.rules.find((one) => one.id === rule.id);
  return facts([
    [`${counted}/s`, count(rule.requestsPerSecond)],
    open,
    ["Served", percent(served)],
    ["Failed", failures(failedShare)],
    ["Rejected by a target", rule.action === "forward" && percent(rejectedShare ?? 0)],
    ["Refused by the proxy", h("span", { class: ruleTone(rule, fleet) }, percent(refusedShare))],
    ["Abandoned", percent(abandonedShare ?? 0)],
    ["p99", duration(rule.p99Ms)],
    ["Cache", cached && cacheResults(cached)],
    ["Hedges in the last minute", rule.hedges
      && ["won", "lost", "withheld"].map((result) => `${count(rule.hedges[result])} ${result}`).join(", ")],
  ]);
}

function targetTable({ targets, flows }, data, ui) {
  const total = sumOf(targets, (target) => target.requestsPerSecond);
  const rows = targets.map((target, index) => {
    const row = { ...mergedFlows(flows.filter((flow) => flow.target === index)), ...target };
    const isUnused = total > 0 && row.requestsPerSecond === 0 && !row.fault && !row.detail;
    return { ...row, share: row.requestsPerSecond / total || 0, tone: targetStyle(row).tone,
      reason: isUnused ? whyUnused(row, data) : targetReason(row) };
  }).sort((one, other) => isTrouble(other.tone) - isTrouble(one.tone));
  const { shown, more } = shortened(sorted(rows, TARGET_COLUMNS), TARGET_ROWS, "targets", ui);
  return [table("targets", TARGET_COLUMNS, shown, { key: (row) => row.url }), more];
}

function whyUnused(target, data) {
  const written = data?.targets?.find(({ url }) => url === target.url);
  if (written?.leaving) return "not used: it is leaving";
  return written?.priority > 0 ? `not used: a standby with priority ${written.priority}`
    : "not used: the nodes prefer other targets";
}

const TARGET_COLUMNS = [
  { title: "target", sort: "target", by: (row) => row.url, cell: (row) =>
    [targetLink(row.url), h("small", {}, ` ${visible(row.region)}`)] },
  { title: "state", cell: ({ tone, reason }) => state(tone, reason) },
  { title: "share", kind: "share", sort: "share", by: (row) => row.share, cell: ({ share }) =>
    [percent(share), h("div", { class: "bar", vars: { share } })] },
  { title: "req/s", kind: "number", cell: (row) => count(row.requestsPerSecond) },
  { title: "failed", kind: "number", sort: "failed", by: (row) => row.failedShare, cell: (row) =>
    failures(row.failedShare) },
  { title: "latency", kind: "number", sort: "latency", by: (row) => row.latencyMs, cell: (row) =>
    duration(row.latencyMs) },
];

/** For the nodes of each region, the share and the latency of the targets of each region. */
function placeTable({ targets, flows }, ui) {
  if (new Set(targets.map((target) => target.region)).size < 2) return null;
  const rate = (some) => sumOf(some, (flow) => flow.requestsPerSecond);
  const rows = [...Map.groupBy(flows, (flow) => flow.region)].flatMap(([from, sent]) =>
    [...Map.groupBy(sent, (flow) => targets[flow.target]?.region)].map(([to, had]) =>
      ({ ...mergedFlows(had), from, to, share: rate(had) / rate(sent) || 0 }))
      .sort((one, other) => other.share - one.share));
  const { shown, more } = shortened(rows, TARGET_ROWS, "places", ui);
  return [table("places", PLACE_COLUMNS, shown, { key: (row) => `${row.from} ${row.to}` }), more];
}

const PLACE_COLUMNS = [
  { title: "from", cell: (row) => regionLink(row.from) },
  { title: "to", cell: (row) => regionName(row.to ?? "") },
  { title: "share", kind: "share", cell: ({ share }) =>
    [percent(share), h("div", { class: "bar", vars: { share } })] },
  { title: "latency", kind: "number", cell: (row) => duration(row.latencyMs) },
];

/** The targets of a rule's pools, by the rule that added them. */
function poolSources({ pools }) {
  return (pools ?? []).flatMap((pool) => pool.sources.map(({ rule, urls, targetsTotal }) =>
    h("p", { class: "note" }, ruleLink(rule), " adds to pool ", name(visible(pool.name)),
      `: ${urls.map((url) => visible(shortUrl(url))).join(", ")}`,
      targetsTotal > urls.length ? ` and ${count(targetsTotal - urls.length)} more` : null)));
}

function ruleHistory(id, fleet, ui) {
  const { versions, failure } = versionsOf(id, fleet);
  if (!versions) return section("History", note(failure));
  return section("History", versions.map((version, at) => {
    const open = `version ${id} ${version.version}`;
    const isOpen = ui.open.has(open) !== (at === 0 && versions.length > 1);
    const change = at === 0 && fleet.changes?.find((one) => one.revision === version.revision);
    const about = [time(version.at), version.author && `by ${version.author}`, version.message,
      version.kind !== "written" && version.kind];
    return h("div", { class: "version", "data-key": version.version },
      h("div", { class: "head" },
        h("button", { class: "quiet", "data-do": "toggle", "data-open": open,
          "aria-expanded": String(isOpen) }, `Version ${version.version}`),
        h("span", {}, about.filter(Boolean).map(visible).join(", "), change && [", ", reach(change, fleet)]),
        at > 0 && version.data && actionOrCommand("rollback", { rule: id, to: version.version }, fleet)),
      isOpen && difference(versions[at + 1]?.data, contentOf(version)));
  }));
}
