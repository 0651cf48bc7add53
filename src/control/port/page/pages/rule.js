// The page of one rule: its outcomes and their places, its chart, the way of its requests, its YAML and its history.

import { block } from "../base/commands.js";
import { actionButton, actionOrCommand } from "../base/dialog.js";
import { difference, yaml } from "../base/diff.js";
import { h, name, withCode } from "../base/dom.js";
import { contentOf, detailOf, rulesWith, storedRule, versionsOf } from "../base/fetched.js";
import { count, duration, size, time, visible } from "../base/format.js";
import { concernsRule } from "../base/headlines.js";
import { facts, note, ruleLink, section } from "../base/tables.js";
import { cacheResults } from "./cache.js";
import { tlsOfRule } from "./certificates.js";
import { reach } from "./changes.js";
import { ruleChart } from "./history.js";
import { outcomeColumns } from "./losses.js";
import { balanceChangeTable, originTable, poolSources, targetTable, traitTable } from "./places.js";
import { problemTable } from "./problems.js";
import { rollouts } from "./rollouts.js";
import { internalRules, PASSED, ruleAction, ruleLabels, ruleMatch } from "./rules.js";
import { liveSample } from "./sample.js";

export function rulePage(id, fleet, ui) {
  const { value, failure } = detailOf("rules", id, fleet);
  const rule = value?.rules.find((one) => one.id === id);
  const noun = rule?.passes ? `${PASSED[rule.passes]} rule ` : "Rule ";
  const title = h("h2", {}, h("span", {}, rule?.action === "site" ? "Site " : noun), name(visible(id)),
    rule && h("small", {}, ` version ${rule.version}`));
  if (!value) return [title, note(failure ?? "Loading …")];
  if (!rule) return [title, note("The fleet has no rule with this id."), ruleHistory(id, fleet, ui)];
  const { targets, flows } = value;
  const own = { ...fleet, targets, flows };
  const isRelated = (problem) => concernsRule(problem, id)
    || (!(problem.rules?.length > 1) && rule.sites?.includes(problem.rule));
  const hasTraffic = !["pool", "drain", "ready"].includes(rule.action);
  const stored = storedRule(id, fleet);
  return [
    h("div", { class: "head" }, title, h("div", { class: "buttons" }, rollbackButton(id, fleet), ruleButtons(rule, fleet))),
    problemTable((fleet.problems ?? []).filter(isRelated), fleet, ui),
    fleet.maintenance?.filter((host) => host === "*" || rule.hosts?.includes(host)).map((host) =>
      h("p", { class: "card banner is-warn" },
        `${visible(host)} is in maintenance, so its rules do not serve.`)),
    hasTraffic && outcomes(rule, fleet),
    hasTraffic && rule.action !== "site" && ruleChart(id, rule.passes ? "New connections" : "Requests", fleet, ui),
    rollouts(fleet.rollouts?.filter((it) => it.rules.includes(id) || it.id === stored?.rollout?.id)),
    section("What the rollout changes", stored?.rollout && difference(stored.data, stored.rollout.data)),
    section("By node and region", originTable(rule, own, ui)),
    section(stored?.rollout ? "Targets at the nodes with the old version" : "Targets",
      targetTable(rule, own, stored?.data, ui), poolSources(rule)),
    section("Last changes in load balancing", balanceChangeTable(rule)),
    section("Worst paths and statuses", !rule.passes && traitTable(rule)),
    hasTraffic && liveSample(rule, fleet, ui),
    section("Pipeline", way(rule, own)),
    section("Used by", users(rule, fleet)),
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

function ruleButtons({ action, hosts = [], filters, passes }, fleet) {
  const host = hosts[0];
  const held = hosts.find((one) => fleet.maintenance?.includes(one));
  if (held || action === "maintenance") return actionButton("endMaintenance", { host: held ?? "*" }, fleet);
  return [
    filters?.some(({ kind }) => kind === "cache") && actionButton("purge", { scope: "prefix", host }, fleet),
    host && !passes && actionButton("beginMaintenance", { host }, fleet),
  ];
}

function way(rule, fleet) {
  const step = (title, ...content) => h("li", { class: "card" }, h("h4", {}, title), content);
  const orNone = (items) => (items?.length > 0 ? items : h("span", { class: "off" }, "none"));
  const takesRequests = !["drain", "pool"].includes(rule.action);
  return h("ol", { class: "way", "data-key": "way", "aria-label": "The stages of a request" },
    takesRequests && [
      step("Match", h("div", { class: "matches" }, ruleMatch(rule, Infinity), tlsOfRule(rule, fleet))),
      rule.action !== "site" && !rule.internalFrom && step("Sites", orNone(rule.sites?.map((site) => h("div", {}, ruleLink(site))))),
      step("Filters, in order", orNone(rule.filters?.map(({ kind, text, from }) => h("div", {},
        h("code", { class: "tag" }, visible(kind)), withCode(text),
        from !== rule.id && h("small", {}, " from ", name(visible(from))))))),
    ],
    step(rule.action === "forward" ? "Forwards to" : "Action",
      ruleAction(rule, fleet), internalRules(rule, Infinity), ruleLabels(rule, fleet)));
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
  const { open = 0, receivedBytesPerSecond = 0, sentBytesPerSecond = 0 } = rule.connections ?? {};
  if (!rule.passes && !(rule.requestsPerSecond > 0)) return note(`No requests in the last ${duration(fleet.windowMs)}.`);
  const cached = fleet.cache?.rules.find((one) => one.id === rule.id);
  const { success, failed, refused, rejected, abandoned } = outcomeColumns(fleet);
  return facts([
    ["Open connections", rule.passes && count(open)],
    ["From clients", rule.passes && `${size(receivedBytesPerSecond)}/s`],
    ["To clients", rule.passes && `${size(sentBytesPerSecond)}/s`],
    [rule.passes ? "New connections/s" : "Requests/s", count(rule.requestsPerSecond ?? 0)],
    ["Success", success.cell(rule)],
    ["Failed", failed.cell(rule)],
    ["Refused by the proxy", refused.cell(rule)],
    ["4xx from targets", rejected.cell(rule)],
    ["Abandoned", abandoned.cell(rule)],
    [rule.passes ? "p99 to connect" : "p99", duration(rule.p99Ms)],
    ["Cache", cached && cacheResults(cached)],
    ["Retries in the last minute", rule.retries && count(rule.retries)],
    ["Dispatched in the last minute", rule.dispatches && count(rule.dispatches)],
    ["Replays in the last minute", rule.replays && count(rule.replays)],
    ["Overflow in the last minute", rule.overflows && count(rule.overflows)],
    ["To other zones in the last minute", rule.crossZoneBytes && size(rule.crossZoneBytes)],
    ["Hedges in the last minute", rule.hedges
      && ["won", "lost", "withheld"].map((result) => `${count(rule.hedges[result])} ${result}`).join(", ")],
  ]);
}

function ruleHistory(id, fleet, ui) {
  const { versions, failure } = versionsOf(id, fleet);
  if (!versions) return section("History", note(failure));
  return section("History", versions.map((version, at) => {
    const open = `version ${id} ${version.version}`;
    const isOpen = ui.open.get(open) ?? (at === 0 && versions.length > 1);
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
