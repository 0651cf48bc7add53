// Whether traffic is healthy, in one sentence, with the causes and what to do.

import { next } from "./commands.js";
import { h, name, withCode } from "./dom.js";
import { count, duration, isKnown, percent, time, visible } from "./format.js";
import { refusals, trafficTone } from "./refusals.js";
import { shortened } from "./tables.js";

/** Problems below the headline that are shown at first. */
const ROWS = 3;
/** From this age on, the sentence says when it was true. */
const OLD = 10_000;
/** A headline with more characters than this is set in smaller type. */
const LONG_HEADLINE = 110;
const TONES = new Map([["error", "bad"], ["warning", "warn"]]);

/** `bad`, `warn`, `idle` or `good`: the colour of the headline. */
export function fleetTone(fleet) {
  const hasError = fleet.problems?.some((problem) => problem.severity === "error");
  if (fleet.healthy === false || hasError) return "bad";
  return fleet.ageMs > OLD ? "idle" : trafficTone(fleet);
}

export function health(fleet, ui) {
  const tone = fleetTone(fleet);
  const problems = (fleet.problems ?? []).filter((problem) => !hasOwnSection(problem, fleet));
  const [first, ...others] = tone === "bad" ? problems : [null, ...problems];
  const { shown, more } = shortened(others, ROWS, "problems", ui);
  const otherwise = tone === "bad" ? "traffic is not healthy" : figures(fleet);
  const [headline, ...evidence] = first ? sentence(first).split("; ") : [otherwise];
  return [
    h("p", { class: `verdict ${tone}${headline.length > LONG_HEADLINE ? " long" : ""}`,
      role: "status" }, fleet.ageMs > OLD ? `At ${time(fleet.at)}: ` : "", withCode(headline)),
    tone === "bad" ? h("p", { class: "figures", "data-key": "figures" }, figures(fleet)) : null,
    first ? h("div", { class: "remedy", "data-key": "remedy" },
      evidence.length > 0 ? h("p", {}, withCode(evidence.join("; "))) : null,
      commit(first, fleet), advice(first)) : null,
    fleet.detached ? h("p", { class: "detached", "data-key": "detached" },
      `This node works without an orchestrator: ${visible(fleet.detached)}. `,
      "It goes on with the rules that it has.") : null,
    refusals(fleet, ui),
    shown.length === 0 ? null : h("ul", { class: "problems", "data-key": "problems" },
      shown.map((problem) => h("li", { class: TONES.get(problem.severity) ?? "off" },
        h("span", { class: "what" }, withCode(sentence(problem))), advice(problem)))),
    more,
  ];
}

/** `regions.js` says more about a drained region than its notice does. */
const hasOwnSection = ({ kind, region }, fleet) => kind === "region_drained"
  && fleet.regions?.some((one) => one.drained && one.name === region);

function advice(problem) {
  if (!problem.next && !problem.command) return null;
  return h("div", { class: "advice" }, next(problem.next, problem.command));
}

/** The commit that caused a problem, which leads to its difference. */
function commit({ revision }, fleet) {
  if (!isKnown(revision)) return null;
  const change = fleet.changes?.find((one) => one.revision === revision);
  if (!change) return h("p", {}, `the change: revision ${revision}`);
  return h("p", {}, "the change: ",
    h("button", { class: "inline", "data-do": "cause", "data-revision": revision },
      `revision ${revision}`),
    ` at ${time(change.at)}`,
    change.author ? [", by ", name(visible(change.author))] : null,
    change.message ? [": “", name(visible(change.message)), "”"] : null);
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

/** Of failing requests, the time stands before the evidence. */
function sentence({ kind, text, since }) {
  const said = visible(text);
  if (!isKnown(since) || /\bsince (\d|revision)|\bago\b|\bfor \d/.test(said)) return said;
  if (kind !== "rule_fails") return `${said} (since ${time(since)})`;
  const [statement, ...evidence] = said.split("; ");
  return [`${statement} since ${time(since)}`, ...evidence].join("; ");
}
