// The page of all rules: what each matches, what protects it, where it sends, and how that goes.

import { h, name } from "../base/dom.js";
import { selectionOf } from "../base/fetched.js";
import { count, duration, isKnown, percent, plural, shortUrl, someOf, visible, words }
  from "../base/format.js";
import { concernsRule, problemTone, summary } from "../base/headlines.js";
import { parameter } from "../base/routes.js";
import { note, ruleLink, searchHead, searchNote, shortened, state, table } from "../base/tables.js";
import { tlsOfRule } from "./certificates.js";
import { byLosses, outcomeColumns, problemOf } from "./losses.js";

const ROWS = 50;
/** A rule with more targets than these names only its first one. */
const TARGETS = 2;
/** The health of a rule whose requests have a problem of this kind. */
const STATES = {
  rule_fails: "failing", unlisted_cell: "failing", rule_hangs: "hanging", rule_slow: "slow", rejections_rose: "rejecting",
};
/** What people call each kind of protecting filter. The server writes it into the page. */
const FILTER_KINDS = new Map(JSON.parse(document.getElementById("filter-kinds").textContent));

export function rulesPage(fleet, ui) {
  const { rules = [], targets, total, failure } = selectionOf("rules", fleet);
  const { shown, more } = shortened(parameter("sort") ? rules : byLosses(rules, fleet), ROWS, "rules", ui);
  return [
    searchHead((total < fleet.rulesTotal ? `${count(total)} of ` : "") + plural(fleet.rulesTotal ?? 0, "rule"),
      "id, host, path, target or filter"),
    table("rules", columns({ ...fleet, targets }), shown, { key: (rule) => rule.id }),
    more,
    failure ? note(failure) : fleet.rulesTotal > 0 && searchNote(rules.length, total),
  ];
}

const targetsOf = (rule, fleet) =>
  (rule.targets ?? []).map((index) => fleet.targets?.[index]).filter(Boolean);

function columns(fleet) {
  const outcomes = outcomeColumns(fleet);
  // In a fleet without any certificate, no rule has to say that it lacks one.
  const hasTls = fleet.rules?.some((rule) => rule.tls && rule.tls.state !== "none");
  return [
    { title: "rule", sort: "name", cell: (rule) => ruleLink(rule.id) },
    { title: "health", kind: "health", cell: (rule) => health(rule, fleet) },
    { title: "matches", kind: "matches", cell: (rule) =>
      [!["drain", "pool"].includes(rule.action) && ruleMatch(rule, 3),
        hasTls && tlsOfRule(rule, fleet)] },
    { title: "sites and protection", kind: "protection", cell: protection },
    { title: "does", kind: "does", cell: (rule) =>
      [passing(rule), ruleAction(rule, fleet), internalRules(rule, 3), ruleLabels(rule, fleet)] },
    { title: "req/s", kind: "number", sort: "requests", cell: (rule) => count(rule.requestsPerSecond) },
    outcomes.success,
    ...["failed", "refused", "rejected"].map((sort) => ({ ...outcomes[sort], sort })),
    outcomes.abandoned,
    { title: "p99", kind: "number", sort: "p99", cell: (rule) =>
      h("span", { class: problemOf(rule, ["rule_slow"], fleet) && "warn" }, duration(rule.p99Ms)) },
  ];
}

/** The rule's worst problem. A rule without problems is only known to be healthy while it has traffic. */
function health(rule, { problems = [] }) {
  const own = problems.filter((it) => it.severity !== "notice" && concernsRule(it, rule.id));
  const worst = own.find((it) => it.kind in STATES) ?? own[0];
  if (!worst) return rule.requestsPerSecond > 0 || rule.connections?.open > 0 ? state("good", "healthy") : state("off", "idle");
  // A problem of a target harms the rule only if its requests have a problem too.
  const isSpared = worst.kind?.startsWith("target_") && worst.urgency !== "high";
  return h("span", { title: summary(worst).headline },
    state(isSpared ? "warn" : problemTone(worst), STATES[worst.kind] ?? (isSpared ? "degraded" : words(worst.severity))));
}

/** The rule's own protection in full. That of a site stands in the site's row, so it is only named. */
function protection(rule) {
  const filtersOf = (origin) => (rule.protection ?? []).filter((filter) => filter.from === origin);
  const kindOf = ({ kind }) => FILTER_KINDS.get(kind) ?? visible(kind);
  return [
    filtersOf(rule.id).map((filter) =>
      h("span", { class: "tag", title: kindOf(filter) }, h("bdi", {}, visible(filter.text) || kindOf(filter)))),
    rule.sites?.map((site) => h("div", { class: "off" }, "site ", ruleLink(site),
      filtersOf(site).length > 0 && `: ${[...new Set(filtersOf(site).map(kindOf))].join(", ")}`)),
  ];
}

export const PASSED = { tls: "TLS passthrough", tcp: "TCP" };

const passing = ({ passes, connections }) => passes
  && h("div", {}, h("span", { class: "tag" }, PASSED[passes]), plural(connections?.open ?? 0, "open connection"));

export function ruleLabels(rule, fleet) {
  // The traffic of sites is missing from summaries in which it does not fit.
  const isCounted = rule.action !== "site";
  return (rule.labels ?? []).filter((label) => isCounted || label.kind !== "no_traffic")
    .map((label) => h("span", { class: isOdd(label) ? "label warn" : "label" },
      labelText(label, fleet)));
}

export function ruleMatch({ hosts, ports, paths, home, internalFrom }, most) {
  if (internalFrom) {
    return [h("span", { class: "host" }, "internal"),
      h("span", { class: "path" }, "used by ", ruleLinks(internalFrom, most))];
  }
  const lines = hosts?.length ? [someOf(hosts, most)] : [];
  if (ports) lines.push(`at port ${someOf(ports, most)}`);
  if (lines.length === 0) lines.push("any host");
  if (paths?.length) lines.push(someOf(paths, most));
  if (home) lines.push(`preferred in ${home}`);
  return lines.map((line, at) => h("span", { class: at ? "path" : "host" },
    h("bdi", {}, visible(line))));
}

const ruleLinks = (ids, most) => [ids.slice(0, most).map((id, at) => [at > 0 && ", ", ruleLink(id)]),
  ids.length > most && ` and ${ids.length - most} more`];

/** The cells of `dispatch`, or the destinations of `replay`. */
export const internalRules = (rule, most) => rule.internalRules
  && h("div", {}, rule.targets?.length || rule.pools ? "or to " : "to ", ruleLinks(rule.internalRules, most));

export function ruleAction(rule, fleet) {
  if (rule.action === "redirect") {
    const { to, status } = rule.redirect ?? {};
    return to ? ["redirects to ", name(visible(to)), h("small", {}, ` ${status}`)] : "redirects";
  }
  if (rule.action === "respond") return "responds itself";
  if (rule.action === "site") return siteReach(rule);
  if (rule.action === "drain") return "drains a region";
  if (rule.action === "ready") return "answers readiness checks";
  if (rule.action === "maintenance") return "responds that the host is in maintenance";
  if (rule.pool) {
    return [`adds ${plural(rule.pool.targetsTotal, "target")} to pool `, name(visible(rule.pool.name))];
  }
  if (rule.pools) return rule.pools.map(poolSize);
  if (rule.action && rule.action !== "forward") return words(rule.action);
  const targets = targetsOf(rule, fleet);
  const total = rule.targets?.length ?? 0;
  if (total === 0) return "proxies";
  const shown = total > TARGETS ? 1 : TARGETS;
  const named = targets.slice(0, shown).map((target) => shortUrl(target.url)).join(", ");
  if (!named) return plural(total, "target");
  return total > shown ? `${named} and ${total - shown} more` : named;
}

const poolSize = (pool) => h("div", { class: pool.targetsTotal === 0 ? "warn" : null },
  "pool ", name(visible(pool.name)), `: ${plural(pool.targetsTotal, "target")}`);

function siteReach({ hosts, rulesAffected }) {
  if (hosts?.[0]?.endsWith(".owner.invalid")) return "marker of sync";
  if (!isKnown(rulesAffected)) return "site for all rules of its hosts";
  return rulesAffected > 0 ? `site for ${plural(rulesAffected, "rule")}`
    : h("span", { class: "warn" }, "site that affects no rule");
}

/** A rule without effect, or a canary that gets half or twice its share. */
function isOdd({ kind, wanted, actual, warns }) {
  if (warns !== undefined) return warns;
  if (kind !== "canary") return kind !== "no_traffic";
  return isKnown(actual) && (actual < wanted / 2 || actual > wanted * 2);
}

function labelText(label, fleet) {
  switch (label.kind) {
    case "never_matches":
      return label.by ? `never matches: ${visible(label.by)} takes its requests` : "never matches";
    case "no_traffic": return "no traffic";
    case "canary": {
      const url = fleet.targets?.[label.target]?.url;
      return `canary${url ? ` ${shortUrl(url)}` : ""}: ${percent(label.wanted)} wanted, `
        + `${percent(label.actual)} actual`;
    }
    default: return label.text ? visible(label.text) : words(label.kind);
  }
}
