// The chart of a rule or a node, with the choice of its period and the commits that concern it.

import { h } from "../base/dom.js";
import { changesBefore, chosenPeriod, detailOf, PERIODS, versionsOf } from "../base/fetched.js";
import { zone } from "../base/format.js";
import { choice, note } from "../base/tables.js";
import { chart } from "../graphics/chart.js";

/** Its own versions, and the recent commits of its sites and of the rules that fill its pools. */
export function ruleChart(id, title, fleet, ui) {
  const { rules, history } = detailOf("rules", id, fleet).value ?? {};
  const { sites = [], pools = [], passes } = rules?.find((one) => one.id === id) ?? {};
  const related = [id, ...sites, ...pools.flatMap((pool) => pool.sources ?? []).map((source) => source.rule)];
  const recent = (fleet.changes ?? []).filter((change) => change.rules?.some((rule) => related.includes(rule.id)));
  const commits = [...recent, ...(versionsOf(id, fleet).versions ?? [])];
  return chartSection(title, history, commits, ui, passes && "Connections");
}

export function nodeChart(node, fleet, ui) {
  const recent = fleet.changes ?? [];
  const before = recent.at(-1)?.revision ?? (fleet.position?.revision ?? 0) + 1;
  const earlier = chosenPeriod() !== "15m" && changesBefore(before, fleet).changes;
  const { history } = detailOf("nodes", node, fleet).value ?? {};
  return chartSection("Requests", history, [...recent, ...(earlier || [])], ui);
}

/** Shows nothing until the history has been fetched. */
function chartSection(title, history, commits, ui, counted) {
  const distinct = [...new Map(commits.map((commit) => [commit.revision, commit])).values()];
  return history && h("section", { "data-key": "chart" },
    h("div", { class: "head" }, h("h3", {}, title),
      h("div", { class: "buttons periods", role: "group", "aria-label": "Period" },
        h("small", {}, `times in ${zone}`), [...PERIODS].map((period) => choice("period", period, chosenPeriod())))),
    chart(history, distinct, ui, counted) ?? note("No requests have been reported for this period."));
}
