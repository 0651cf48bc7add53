// The first page, which fits one screen: the worst problem with the actions, five figures, the fleet,
// its rules, and what changed.

import { actionButton } from "../base/dialog.js";
import { h, withCode } from "../base/dom.js";
import { count, plural, someOf } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { note } from "../base/tables.js";
import { chart } from "../graphics/chart.js";
import { drawnRegions, picture, spreadSummary } from "../graphics/picture.js";
import { tiles } from "../graphics/tiles.js";
import { briefChange } from "./changes.js";
import { problemTone, verdict, worstProblem } from "./health.js";
import { leadingRules } from "./leaders.js";
import { firstSteps } from "./steps.js";

const MAX_CHANGES = 6;
const MAX_NOTICES = 2;

/** The picture of so few nodes and regions is small, and the chart of the requests takes its room. */
export const isSmall = (fleet) => fleet.nodesTotal <= 2 && drawnRegions(fleet).length <= 2;

export function overview(fleet, ui) {
  const steps = firstSteps(fleet);
  const start = steps.length > 0 && h("section", { "data-key": "start" }, steps);
  if (!fleet.nodesTotal) return [fleet.healthy === false && verdict(fleet), start];
  const actions = ["purge", "drainRegion", "beginMaintenance"].map((it) => actionButton(it, {}, fleet));
  const card = (kind, ...content) => h("section", { class: `card ${kind}`, "data-key": kind }, content);
  const drawing = card("picture",
    h("div", { class: "head" }, h("h2", {}, "Fleet"), h("span", { class: "off" }, spreadSummary(fleet))),
    picture(fleet, ui));
  return [
    verdict(fleet, actions),
    start,
    tiles(fleet),
    isSmall(fleet)
      ? h("div", { class: "panels small", "data-key": "small panels" }, drawing,
        card("requests", leadingRules(fleet), chart(fleet.history, fleet.changes ?? [], ui)),
        card("side", news(fleet)))
      : h("div", { class: "panels", "data-key": "panels" }, drawing, card("side", leadingRules(fleet), news(fleet))),
  ];
}

function news(fleet) {
  const notices = otherNotices(fleet);
  return h("div", { class: "news", "data-key": "news" },
    notices.length > 0 && panel("Other problems and notices", "#problems", notices, MAX_NOTICES),
    panel("Latest changes", "#changes",
      (fleet.changes ?? []).map((change) => briefChange(change, fleet)), MAX_CHANGES),
    !fleet.changes?.length && note("No rule has changed in the last hour."));
}

function panel(title, href, items, most) {
  return [
    h("div", { class: "head", "data-key": title }, h("h2", {}, title),
      items.length > 1 && h("a", { href }, `All ${count(items.length)}`)),
    items.slice(0, most),
  ];
}

/** Rollouts, and the problems that the headline does not show. */
function otherNotices(fleet) {
  const item = (href, tone, text) => h("a", { href, class: tone }, text);
  return [
    ...(fleet.rollouts ?? []).map(({ rules: ids = [], rulesTotal, nodesNew, nodes }) =>
      item(urlOf("rules", ids[0]), "", `Rollout of ${someOf(ids, 2, rulesTotal)}: `
        + `${count(nodesNew)} of ${plural(nodes, "node")}`)),
    ...(fleet.problems ?? []).filter((problem) => problem !== worstProblem(fleet)).map((problem) =>
      item(problem.target ? urlOf("targets", problem.target) : "#problems", problemTone(problem),
        withCode(problem.text.split("; ")[0]))),
  ];
}
