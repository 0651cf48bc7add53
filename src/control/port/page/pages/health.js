// Whether traffic is healthy, in one sentence, with the causes and what to do.

import { isOutage } from "../base/conditions.js";
import { h, withCode } from "../base/dom.js";
import { count, duration, isKnown, percent, sumOf, time, visible } from "../base/format.js";
import { summary } from "../base/headlines.js";
import { needAttention } from "../base/tables.js";
import { generalActions, remedy } from "./remedy.js";

/** From this age on, the sentence says when it was true. */
const OLD = 10_000;

/** `bad`, `warn`, `idle` or `good`: the colour of the headline. */
export function fleetTone(fleet) {
  const hasError = fleet.problems?.some((problem) => problem.severity === "error");
  if (fleet.healthy === false || hasError) return "bad";
  if (worstProblem(fleet) || isOutage(fleet) || troubledNodes(fleet) > 0) return "warn";
  if (fleet.ageMs > OLD || !(fleet.traffic?.requestsPerSecond > 0)) return "idle";
  return fleet.trafficTone ?? "good";
}

/** A node without an orchestrator lists silent neighbours, but has no problem for them. */
const troubledNodes = (fleet) => (fleet.detached ? sumOf(fleet.regions ?? [], (it) => it.attention) : 0);

/** Maintenance is intended, but its clients are not served. */
const worstProblem = ({ problems }) =>
  problems?.find((it) => it.severity !== "notice" || it.kind === "maintenance");

/** The worst problem without its evidence, or else the figures of the traffic. */
export function headline(fleet) {
  const worst = worstProblem(fleet);
  if (worst) return summary(worst).headline;
  if (troubledNodes(fleet) > 0) return needAttention(troubledNodes(fleet), fleet.nodesTotal, "node");
  if (isOutage(fleet)) return "This node has no orchestrator";
  return fleetTone(fleet) === "good" ? "The fleet is healthy" : figures(fleet);
}

/** The top of the overview. */
export function verdict(fleet) {
  const worst = worstProblem(fleet);
  const tone = fleetTone(fleet);
  return h("section", { class: `card banner is-${tone}`, "data-key": "verdict", "aria-label": "Health" },
    h("div", { class: "finding" }, finding(fleet, worst, tone)),
    !worst && generalActions(fleet));
}

function finding(fleet, worst, tone) {
  return [
    h("p", { class: `verdict ${tone}`, role: "status" },
      fleet.ageMs > OLD ? `At ${time(fleet.at)}: ` : "", withCode(headline(fleet))),
    tone === "good" && h("p", { class: "off" }, figures(fleet)),
    worst?.since && h("p", { class: "off" }, `since ${time(worst.since)}`),
    worst && remedy(worst, fleet),
    isOutage(fleet) && h("p", { class: "detached", "data-key": "detached" },
      `This node works without an orchestrator: ${visible(fleet.detached)}. `,
      "It goes on with the rules that it has."),
  ];
}

/** 4,210 requests/s, 0.02 % failed, 1.5 % refused, p99 38 ms. */
function figures({ traffic, windowMs }) {
  if (!isKnown(traffic?.requestsPerSecond)) return "No traffic figures yet";
  if (traffic.requestsPerSecond <= 0) {
    return `No requests in the last ${duration(windowMs ?? 10_000)}`;
  }
  return [
    `${count(traffic.requestsPerSecond)} requests/s`,
    `${percent(traffic.failedShare)} failed`,
    isKnown(traffic.abandonedShare) && `${percent(traffic.abandonedShare)} abandoned`,
    isKnown(traffic.refusedShare) && `${percent(traffic.refusedShare)} refused`,
    isKnown(traffic.p99Ms) && `p99\u00a0${duration(traffic.p99Ms)}`,
  ].filter(Boolean).join(", ");
}
