// New versions that take over the fleet in stages: how far they are, and what they wait for.

import { command } from "./commands.js";
import { h } from "./dom.js";
import { isKnown, plural, time, visible } from "./format.js";
import { operand } from "./shell.js";

/** Rules of one rollout that are named. */
const RULES = 3;

export function rollouts(fleet) {
  const all = fleet.rollouts ?? [];
  if (all.length === 0) return [];
  return [
    h("h2", {}, `${plural(all.length, "rollout")} under way`),
    h("table", { class: "list" },
      h("thead", {}, h("tr", {}, ["rules", "stage", "nodes", "waits for", "stop"].map((name) =>
        h("th", { scope: "col" }, name)))),
      h("tbody", {}, all.map(row))),
  ];
}

function row(rollout) {
  const { id, state, stage, stageNumber, stages, nodesNew, nodes } = rollout;
  const { detail, unclear, began, author } = rollout;
  const rules = rollout.rules ?? [];
  const more = (rollout.rulesTotal ?? rules.length) - Math.min(rules.length, RULES);
  return h("tr", { "data-key": id },
    h("th", { scope: "row" }, h("bdi", {}, rules.slice(0, RULES).map(visible).join(", ")),
      more > 0 ? ` and ${more} more` : "",
      h("small", {}, ` ${[isKnown(began) ? `since ${time(began)}` : "", visible(author)]
        .filter(Boolean).join(", ")}`)),
    h("td", {}, `${stageNumber} of ${stages}${stage ? `: ${visible(stage)}` : ""}`),
    h("td", {}, `${nodesNew} of ${nodes} have the new version`),
    h("td", { class: state === "paused" || unclear ? "warn" : "" }, visible(detail)),
    h("td", {}, command(`tradewind rollout abort ${operand(id)}`)));
}
