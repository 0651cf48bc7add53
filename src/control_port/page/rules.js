// What each rule does: what it matches, where it sends, how that goes, and what is odd about it.

import { difference } from "./diff.js";
import { h, name } from "./dom.js";
import { count, duration, isKnown, percent, plural, quoted, shortUrl, time, visible }
  from "./format.js";
import { command } from "./commands.js";
import { versionsOf } from "./history.js";
import { mayWrite } from "./rights.js";

/** Rules that are shown at first, and versions of one. */
const ROWS = 20;
const VERSIONS = 10;
/** Targets that are named in a row. */
const TARGETS = 2;
/** Failures that are marked. */
const FAILING = 0.01;

export function rules(fleet, ui) {
  const all = fleet.rules ?? [];
  const total = fleet.rulesTotal ?? all.length;
  if (total === 0) return [];
  const wanted = ui.filter.trim().toLowerCase();
  const found = all.filter((rule) => !wanted || textOf(rule, fleet).includes(wanted));
  const isAll = ui.open.has("rules") || found.length <= ROWS;
  const shown = isAll ? found : found.slice(0, ROWS);
  return [
    h("div", { class: "head" },
      h("h2", {}, `What ${plural(total, "rule does", "rules do")}`),
      all.length > 5 ? h("label", { class: "filter" }, h("span", {}, "Filter"),
        h("input", { type: "search", "data-do": "filter", spellcheck: "false",
          placeholder: "host, path, target" })) : null),
    h("table", { class: "rules" },
      h("thead", {}, h("tr", {},
        ["rule", "matches", "does"].map((name) => h("th", { scope: "col" }, name)),
        ["req/s", "failed", "p99"].map((name) => h("th", { scope: "col", class: "number" }, name)),
      )),
      h("tbody", {}, shown.flatMap((rule) => row(rule, fleet, ui)))),
    found.length === 0 ? h("p", { class: "note" }, "No listed rule contains that.") : null,
    found.length > ROWS ? h("button", { class: "quiet", "data-do": "toggle", "data-open": "rules" },
      isAll ? "Show fewer" : `Show all ${found.length}`) : null,
    total > all.length ? h("p", { class: "note" }, `${count(total - all.length)} more rules `
      + "without traffic. ", h("code", {}, "tradewind rule list"), " lists all.") : null,
  ];
}

const targetsOf = (rule, fleet) =>
  (rule.targets ?? []).map((index) => fleet.targets?.[index]).filter(Boolean);

const textOf = (rule, fleet) => [rule.id, rule.hosts, rule.paths, rule.action, rule.redirect?.to,
  targetsOf(rule, fleet).map((target) => target.url)].flat(2).join(" ").toLowerCase();

function row(rule, fleet, ui) {
  const open = `rule ${rule.id}`;
  const isOpen = ui.open.has(open);
  const fails = (rule.failedShare ?? 0) >= FAILING;
  return [
    h("tr", { "data-key": rule.id },
      h("th", { scope: "row" }, h("button", { class: "rule", "data-do": "toggle",
        "data-open": open, "aria-expanded": String(isOpen), title: visible(rule.id) },
      h("bdi", {}, visible(rule.id))), h("small", {}, ` ${rule.version ?? ""}`)),
      h("td", { class: "matches" }, matches(rule)),
      h("td", { class: "does" }, does(rule, fleet), (rule.labels ?? []).map((label) =>
        h("span", { class: isOdd(label) ? "label warn" : "label" }, labelText(label, fleet)))),
      h("td", { class: "number", "data-label": "req/s" }, count(rule.requestsPerSecond)),
      h("td", { class: fails ? "number bad" : "number", "data-label": "failed" },
        percent(rule.failedShare)),
      h("td", { class: "number", "data-label": "p99" }, duration(rule.p99Ms))),
    isOpen ? h("tr", { "data-key": `${open} detail`, class: "detail" },
      h("td", { colspan: 6 }, versionList(rule, fleet, ui))) : null,
  ];
}

function matches({ hosts, paths }) {
  const host = hosts?.length ? hosts : ["any host"];
  const lines = [host.slice(0, 3).join(", ") + (host.length > 3 ? ` and ${host.length - 3} more` : "")];
  if (paths?.length) {
    lines.push(paths.slice(0, 3).join(", ")
      + (paths.length > 3 ? ` and ${paths.length - 3} more` : ""));
  }
  return lines.map((line, at) => h("span", { class: at ? "path" : "host" },
    h("bdi", {}, visible(line))));
}

function does(rule, fleet) {
  if (rule.action === "redirect") {
    const { to, status } = rule.redirect ?? {};
    return to ? ["redirects to ", name(visible(to)), h("small", {}, ` ${status}`)] : "redirects";
  }
  if (rule.action === "respond") return "responds itself";
  if (rule.action === "site") return "applies to all rules of its hosts";
  if (rule.action === "maintenance") return "responds that the host is in maintenance";
  const targets = targetsOf(rule, fleet);
  const total = rule.targets?.length ?? 0;
  if (total === 0) return "proxies";
  const named = targets.slice(0, TARGETS).map((target) => shortUrl(target.url)).join(", ");
  if (!named) return plural(total, "target");
  return total > TARGETS ? `${named} and ${total - TARGETS} more` : named;
}

/** A rule without effect, or a canary that gets half or twice its share. */
function isOdd({ kind, wanted, actual }) {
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
    default: return visible(label.kind).replaceAll("_", " ");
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
