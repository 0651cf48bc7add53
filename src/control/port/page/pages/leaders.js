// The rules on the overview: those that lose the most requests, and then the busiest.

import { h } from "../base/dom.js";
import { count, duration, plural } from "../base/format.js";
import { problemTone } from "../base/headlines.js";
import { note, ruleLink, state } from "../base/tables.js";
import { byLosses, problemOf, success } from "./losses.js";

/** The table grows to the second number for rules in trouble. */
const MIN_ROWS = 5;
const MAX_ROWS = 12;

export function leadingRules(fleet) {
  const busy = (fleet.rules ?? []).filter((rule) => rule.requestsPerSecond > 0 && rule.action !== "site")
    .map((rule) => ({ ...rule, slow: problemOf(rule, ["rule_slow"], fleet) }))
    .sort((one, other) => !one.slow - !other.slow || other.requestsPerSecond - one.requestsPerSecond);
  const rows = byLosses(busy, fleet);
  const unhealthy = rows.filter(({ lost, slow }) => slow || lost.tone !== "good").length;
  return h("div", { "data-key": "leaders" },
    h("div", { class: "head" }, h("h2", {}, unhealthy > 0 ? "Rules by lost requests" : "Busiest rules"),
      fleet.rulesTotal > 0 && h("a", { href: "#rules" }, `All ${count(fleet.rulesTotal)}`)),
    rows.length === 0 ? note("No rule has had requests lately.") : h("table", { class: "leaders" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "rule"),
        ["req/s", "success", "p99"].map((title) => h("th", { scope: "col", class: "number" }, title)))),
      h("tbody", {}, rows.slice(0, Math.max(MIN_ROWS, Math.min(unhealthy, MAX_ROWS))).map((it) => row(it, fleet)))),
    unhealthy > MAX_ROWS
      && note(h("a", { href: "#rules", class: "bad" }, plural(unhealthy - MAX_ROWS, "more rule"), " in trouble")));
}

function row(rule, fleet) {
  const slow = rule.slow && problemTone(rule.slow);
  return h("tr", { "data-key": rule.id },
    h("th", { scope: "row" }, state((rule.lost.tone === "good" && slow) || rule.lost.tone, null), ruleLink(rule.id)),
    h("td", { class: "number" }, count(rule.requestsPerSecond)),
    h("td", { class: "number" }, success(rule, fleet)),
    h("td", { class: "number" }, h("span", { class: slow }, duration(rule.p99Ms))));
}
