// The rules on the overview: the failing ones first, and then the busiest.

import { h } from "../base/dom.js";
import { count, duration, percent } from "../base/format.js";
import { FAILING_SHARE, note, ruleLink, state } from "../base/tables.js";
import { ruleTone } from "./refusals.js";

const ROWS = 5;
/** Some clients always leave before their response, so only this share counts as a failure. */
const HANGING_SHARE = 0.5;

export function leadingRules(fleet) {
  const busy = (fleet.rules ?? []).filter((rule) => rule.requestsPerSecond > 0 && rule.action !== "site");
  const rows = busy.map((rule) => ({ ...rule, ...health(rule, fleet) })).sort((one, other) =>
    (one.tone === "good") - (other.tone === "good") || other.requestsPerSecond - one.requestsPerSecond);
  return h("div", { "data-key": "leaders" },
    h("div", { class: "head" }, h("h2", {}, "Failing and busiest rules"),
      fleet.rulesTotal > 0 && h("a", { href: "#rules" }, `All ${count(fleet.rulesTotal)}`)),
    rows.length === 0 ? note("No rule has had requests lately.") : h("table", { class: "leaders" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "rule"),
        ["req/s", "success", "p99"].map((title) => h("th", { scope: "col", class: "number" }, title)))),
      h("tbody", {}, rows.slice(0, ROWS).map(row))));
}

/** A 404 or the 401 before a sign-in is a success. Other refusals are not, if most requests get them. */
function health(rule, fleet) {
  const { id, failedShare = 0, abandonedShare = 0, refusedShare = 0 } = rule;
  const refusing = ruleTone(rule, fleet);
  const success = 1 - failedShare - abandonedShare - (refusing ? refusedShare : 0);
  const hasError = fleet.problems?.some((it) => it.rule === id && it.severity === "error" && !it.target);
  const fails = hasError || failedShare >= FAILING_SHARE || abandonedShare >= HANGING_SHARE;
  return { success, tone: fails ? "bad" : refusing ?? "good" };
}

const row = ({ id, tone, success, requestsPerSecond, p99Ms }) => h("tr", { "data-key": id },
  h("th", { scope: "row" }, state(tone, null), ruleLink(id)),
  h("td", { class: "number" }, count(requestsPerSecond)),
  h("td", { class: tone === "good" ? "number" : `number ${tone}` }, percent(success)),
  h("td", { class: "number" }, duration(p99Ms)));
