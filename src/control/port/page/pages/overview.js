// The first page: the worst problem with its actions, five figures, the other problems, the fleet, its
// rules, and what changed.

import { h } from "../base/dom.js";
import { count, plural, someOf } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { note } from "../base/tables.js";
import { chart } from "../graphics/chart.js";
import { isInLine, picture, spreadSummary } from "../graphics/picture.js";
import { tiles } from "../graphics/tiles.js";
import { briefChange } from "./changes.js";
import { verdict } from "./health.js";
import { leadingRules } from "./leaders.js";
import { problemTable } from "./problems.js";
import { firstSteps } from "./steps.js";

const MAX_CHANGES = 6;
const MAX_PROBLEMS = 8;

export function overview(fleet, ui) {
  const steps = firstSteps(fleet);
  const start = steps.length > 0 && h("section", { "data-key": "start" }, steps);
  if (!fleet.nodesTotal) return [fleet.healthy === false && verdict(fleet), start];
  const card = (kind, ...content) => h("section", { class: `card ${kind}`, "data-key": kind }, content);
  const problems = fleet.problems ?? [];
  // The banner has a single error or warning.
  const hasTable = problems.length > 1 || problems[0]?.severity === "notice";
  const requests = !hasTable && isInLine(fleet) && chart(fleet.history, fleet.changes ?? [], ui);
  return [
    verdict(fleet),
    start,
    tiles(fleet),
    h("div", { class: "panels", "data-key": "panels" },
      h("div", { class: "stack" },
        hasTable && card("open", heading("Problems", "#problems", problems),
          problemTable(problems.slice(0, MAX_PROBLEMS), fleet, ui)),
        card("picture",
          h("div", { class: "head" }, h("h2", {}, "Fleet"), h("span", { class: "off" }, spreadSummary(fleet))),
          picture(fleet, ui)),
        requests && card("requests", requests)),
      card("side", leadingRules(fleet), news(fleet))),
  ];
}

const heading = (title, href, items) => h("div", { class: "head", "data-key": title }, h("h2", {}, title),
  items.length > 1 && h("a", { href }, `All ${count(items.length)}`));

function news(fleet) {
  const { changes = [], rollouts = [] } = fleet;
  return h("div", { class: "news", "data-key": "news" },
    heading("Latest changes", "#changes", changes),
    rollouts.map(({ rules: ids = [], rulesTotal, nodesNew, nodes }) => h("a", { href: urlOf("rules", ids[0]) },
      `Rollout of ${someOf(ids, 2, rulesTotal)}: ${count(nodesNew)} of ${plural(nodes, "node")}`)),
    changes.slice(0, MAX_CHANGES).map((change) => briefChange(change, fleet)),
    changes.length === 0 && note("No rule has changed in the last hour."));
}
