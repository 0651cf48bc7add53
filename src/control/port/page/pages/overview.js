// The first page, which fits one screen: the worst problem, five figures, the fleet, and what changed.

import { actionButton } from "../base/dialog.js";
import { h, withCode } from "../base/dom.js";
import { count, plural, someOf } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { note } from "../base/tables.js";
import { picture, spreadSummary } from "../graphics/picture.js";
import { tiles } from "../graphics/tiles.js";
import { briefChange } from "./changes.js";
import { problemTone, verdict, worstProblem } from "./health.js";
import { firstSteps } from "./steps.js";

const MAX_CHANGES = 6;
const MAX_NOTICES = 2;

export function overview(fleet, ui) {
  const steps = firstSteps(fleet);
  const start = steps.length > 0 && h("section", { "data-key": "start" }, steps);
  if (!fleet.nodesTotal) return [fleet.healthy === false && verdict(fleet), start];
  const notices = otherNotices(fleet);
  return [
    verdict(fleet),
    start,
    tiles(fleet),
    h("div", { class: "panels", "data-key": "panels" },
      h("section", { class: "card picture" },
        h("div", { class: "head" }, h("h2", {}, "Fleet"), h("span", { class: "off" }, spreadSummary(fleet))),
        picture(fleet, ui)),
      h("section", { class: "card side" },
        h("div", { class: "news" },
          notices.length > 0 && panel("Other problems and notices", "#problems", notices, MAX_NOTICES),
          panel("Latest changes", "#changes",
            (fleet.changes ?? []).map((change) => briefChange(change, fleet)), MAX_CHANGES),
          !fleet.changes?.length && note("No rule has changed in the last hour.")),
        h("div", { class: "buttons" },
          actionButton("purge", {}, fleet), actionButton("drainRegion", {}, fleet),
          actionButton("beginMaintenance", {}, fleet)))),
  ];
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
      item("#problems", problemTone(problem), withCode(problem.text.split("; ")[0]))),
  ];
}
