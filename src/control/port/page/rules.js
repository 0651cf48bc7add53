// What each rule does: what it matches, what protects it, where it sends, and how that goes.

import { tlsOfRule } from "./certificates.js";
import { command } from "./commands.js";
import { difference } from "./diff.js";
import { h, name } from "./dom.js";
import { count, duration, isKnown, percent, plural, shortUrl, time, visible, words }
  from "./format.js";
import { versionsOf } from "./history.js";
import { ruleTone } from "./refusals.js";
import { mayWrite } from "./rights.js";
import { quoted } from "./shell.js";
import { filtered, filterField, ruleLink, shortened, table } from "./tables.js";

/** Rules that are shown at first, and versions of one. */
const ROWS = 20;
const VERSIONS = 10;
/** A rule with more targets than these names only its first one. */
const TARGETS = 2;
/** Failures that are marked. */
const FAILING = 0.01;
const FILTER_KINDS = new Map([
  ["access", "access rule"], ["basicAuth", "Basic authentication"],
  ["forwardAuth", "forward authentication"], ["jwt", "JWT"], ["rateLimit", "rate limit"],
]);

export function rules(fleet, ui) {
  const all = fleet.rules ?? [];
  const total = fleet.rulesTotal ?? all.length;
  if (total === 0) return [];
  const found = filtered(all, "rules", ui, (rule) => textOf(rule, fleet));
  const { shown, more } = shortened(found, ROWS, "rules", ui);
  const isOpen = (rule) => ui.open.has(`rule ${rule.id}`);
  const opened = found.slice(shown.length).filter(isOpen);
  return [
    h("div", { class: "head" },
      h("h2", {}, `What ${plural(total, "rule does", "rules do")}`),
      all.length > 5 || ui.filters.rules ? filterField("rules", "host, path, target, site") : null),
    table("rules", columns(fleet, isOpen), [...shown, ...opened], {
      key: (rule) => rule.id,
      below: (rule) => isOpen(rule) && [poolSources(rule, fleet), versionList(rule, fleet, ui)],
    }),
    found.length === 0 ? h("p", { class: "note" }, "No listed rule contains that.") : null,
    more,
    total > all.length ? h("p", { class: "note rest" },
      `${count(total - all.length)} more rules with less traffic are not listed here.`,
      command("tradewind rule list")) : null,
  ];
}

const targetsOf = (rule, fleet) =>
  (rule.targets ?? []).map((index) => fleet.targets?.[index]).filter(Boolean);

const textOf = (rule, fleet) => [rule.id, rule.hosts, rule.paths, rule.action, rule.redirect?.to,
  rule.sites, rule.tls?.state, targetsOf(rule, fleet).map((target) => target.url),
  rule.pool?.name, rule.pools?.map((pool) => pool.name),
  rule.protection?.map((filter) => `${filter.kind} ${filter.text}`)];

function columns(fleet, isOpen) {
  const hasRefusals = fleet.rules.some((rule) => isKnown(rule.refusedShare));
  // In a fleet without any certificate, no rule has to say that it lacks one.
  const hasTls = fleet.rules.some((rule) => rule.tls && rule.tls.state !== "none");
  return [
    { title: "rule", cell: (rule) => [
      h("button", { class: "rule", id: `rule-${rule.id}`, "data-do": "toggle",
        "data-open": `rule ${rule.id}`, "aria-expanded": String(isOpen(rule)) },
      h("bdi", {}, visible(rule.id))),
      h("small", {}, ` ${rule.version ?? ""}`),
    ] },
    { title: "matches", kind: "matches", cell: (rule) =>
      [!["drain", "pool"].includes(rule.action) && matches(rule),
        hasTls && tlsOfRule(rule, fleet)] },
    { title: "sites and protection", kind: "protection", cell: (rule) => protection(rule, fleet) },
    { title: "does", kind: "does", cell: (rule) => [does(rule, fleet), labels(rule, fleet)] },
    { title: "req/s", kind: "number", cell: (rule) => count(rule.requestsPerSecond) },
    { title: "failed", kind: "number", cell: (rule) =>
      h("span", { class: rule.failedShare >= FAILING ? "bad" : null }, percent(rule.failedShare)) },
    { title: "abandoned", kind: "number", cell: (rule) => isKnown(rule.abandonedShare) && percent(rule.abandonedShare) },
    { title: "refused", kind: "number", cell: (rule) => hasRefusals
      && h("span", { class: ruleTone(rule, fleet) }, percent(rule.refusedShare)) },
    { title: "p99", kind: "number", cell: (rule) => duration(rule.p99Ms) },
  ];
}

/** A line for the rule's own filters, and one for each site or other rule that applies to it. */
function protection(rule, fleet) {
  const filters = rule.protection ?? [];
  const origins = new Set([rule.id, ...(rule.sites ?? []), ...filters.map((one) => one.from)]);
  return [...origins].map((origin) => {
    const tags = filters.filter((filter) => filter.from === origin).map(({ kind, text }) => {
      const title = FILTER_KINDS.get(kind) ?? visible(kind);
      return h("span", { class: "tag", title }, h("bdi", {}, visible(text) || title));
    });
    if (origin === rule.id) return tags.length > 0 && h("div", { class: "tags" }, tags);
    return h("div", { class: "tags" }, h("span", { class: "off" },
      rule.sites?.includes(origin) ? "site " : "from ", ruleLink(origin, fleet)), tags);
  });
}

function labels(rule, fleet) {
  // Older nodes report no traffic of sites, readiness checks are no traffic, and drains get none.
  const isCounted = !["site", "ready", "drain"].includes(rule.action);
  return (rule.labels ?? []).filter((label) => isCounted || label.kind !== "no_traffic")
    .map((label) => h("span", { class: isOdd(label) ? "label warn" : "label" },
      labelText(label, fleet)));
}

function matches({ hosts, paths, home }) {
  const host = hosts?.length ? hosts : ["any host"];
  const lines = [host.slice(0, 3).join(", ") + (host.length > 3 ? ` and ${host.length - 3} more` : "")];
  if (paths?.length) {
    lines.push(paths.slice(0, 3).join(", ")
      + (paths.length > 3 ? ` and ${paths.length - 3} more` : ""));
  }
  if (home) lines.push(`preferred in ${home}`);
  return lines.map((line, at) => h("span", { class: at ? "path" : "host" },
    h("bdi", {}, visible(line))));
}

function does(rule, fleet) {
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

/** The targets of a rule's pools, by the rule that added them. */
function poolSources({ pools }, fleet) {
  return (pools ?? []).flatMap((pool) => pool.sources.map(({ rule, urls, targetsTotal }) =>
    h("p", { class: "note" }, ruleLink(rule, fleet), " adds to pool ", name(visible(pool.name)),
      `: ${urls.map((url) => visible(shortUrl(url))).join(", ")}`,
      targetsTotal > urls.length ? ` and ${count(targetsTotal - urls.length)} more` : null)));
}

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

function versionList(rule, fleet, ui) {
  const known = versionsOf(rule.id, fleet);
  if (!known.versions) {
    return h("p", { class: "note" }, known.failure ?? "Loading the versions …");
  }
  const [newest, ...older] = known.versions;
  if (!newest) return h("p", { class: "note" }, "No versions are kept.");
  const canWrite = mayWrite(fleet, rule.id);
  return h("ol", { class: "versions" }, [newest, ...older].slice(0, VERSIONS).map((version, at) => {
    const open = `version ${rule.id} ${version.version}`;
    const isOpen = ui.open.has(open) || at === 0;
    const before = known.versions[at + 1];
    return h("li", { "data-key": version.version },
      h("div", { class: "version" },
        h("button", { class: "quiet", "data-do": "toggle", "data-open": open,
          "aria-expanded": String(isOpen), disabled: at === 0 }, `Version ${version.version}`),
        h("span", {}, [isKnown(version.at) ? time(version.at) : "", visible(version.author),
          visible(version.message), version.kind && version.kind !== "written"
            ? visible(version.kind) : ""].filter(Boolean).join(", ")),
        at > 0 && version.data ? (canWrite
          ? h("button", { "data-do": "rollback", "data-rule": rule.id,
            "data-to": version.version }, "Roll back …")
          : command(`tradewind rule rollback ${quoted(rule.id)} --to ${version.version}`)) : null),
      isOpen ? difference(before?.data, version.data) : null);
  }));
}
