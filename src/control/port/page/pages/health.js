// Whether traffic is healthy, in one sentence, with the causes and what to do.

import { next } from "../base/commands.js";
import { isOutage } from "../base/conditions.js";
import { actionButton, actionOrCommand } from "../base/dialog.js";
import { h, name, withCode } from "../base/dom.js";
import { count, duration, isKnown, percent, plural, sumOf, time, visible } from "../base/format.js";
import { currentRoute, urlOf } from "../base/routes.js";
import { needAttention, section, table } from "../base/tables.js";
import { trafficTone } from "./refusals.js";
import { regionsOutOfService } from "./regions.js";
import { rollouts } from "./rollouts.js";

/** From this age on, the sentence says when it was true. */
const OLD = 10_000;
/** The server chooses the rule and the version that undo a commit, which can be those of a pool. */
const UNDO_COMMAND = /^tradewind rule (?:rollback|delete) ([\w.-]+)(?: --to (\d+))?$/;
const TONES = new Map([["error", "bad"], ["warning", "warn"]]);

/** `bad`, `warn`, `idle` or `good`: the colour of the headline. */
export function fleetTone(fleet) {
  const hasError = fleet.problems?.some((problem) => problem.severity === "error");
  if (fleet.healthy === false || hasError) return "bad";
  if (worstProblem(fleet) || isOutage(fleet) || troubledNodes(fleet) > 0) return "warn";
  return fleet.ageMs > OLD ? "idle" : trafficTone(fleet);
}

/** A node without an orchestrator lists silent neighbours, but has no problem for them. */
const troubledNodes = (fleet) => (fleet.detached ? sumOf(fleet.regions ?? [], (it) => it.attention) : 0);

export const problemTone = (problem) => TONES.get(problem.severity) ?? "off";

/** The first error, or else the first warning. The server lists those first that clients feel. */
export const worstProblem = ({ problems = [] }) =>
  problems.find((it) => it.severity === "error") ?? problems.find((it) => it.severity === "warning")
  // It is intended, but its clients are not served.
  ?? problems.find((it) => it.kind === "maintenance");

/** The worst problem without its evidence, or else the figures of the traffic. */
export function headline(fleet) {
  const worst = worstProblem(fleet);
  if (worst) return sentence(worst).split("; ")[0];
  if (troubledNodes(fleet) > 0) return needAttention(troubledNodes(fleet), fleet.nodesTotal, "node");
  if (isOutage(fleet)) return "This node has no orchestrator";
  return fleetTone(fleet) === "good" ? "The fleet is healthy" : figures(fleet);
}

/** The top of the overview, with the buttons of its `actions`. */
export function verdict(fleet, actions = []) {
  const worst = worstProblem(fleet);
  const tone = fleetTone(fleet);
  return h("section", { class: `card banner is-${tone}`, "data-key": "verdict", "aria-label": "Health" },
    h("div", { class: "finding" }, finding(fleet, worst, tone)),
    actions.some(Boolean) && h("div", { class: "buttons" }, actions));
}

function finding(fleet, worst, tone) {
  return [
    h("p", { class: `verdict ${tone}`, role: "status" },
      fleet.ageMs > OLD ? `At ${time(fleet.at)}: ` : "", withCode(headline(fleet))),
    tone === "good" && h("p", { class: "off" }, figures(fleet)),
    worst && h("div", { class: "remedy", "data-key": "remedy" },
      h("p", {}, withCode(sentence(worst).split("; ").slice(1).join("; "))),
      commit(worst, fleet), advice(worst, fleet)),
    isOutage(fleet) && h("p", { class: "detached", "data-key": "detached" },
      `This node works without an orchestrator: ${visible(fleet.detached)}. `,
      "It goes on with the rules that it has."),
  ];
}

export function problemsPage(fleet) {
  const problems = (fleet.problems ?? []).filter((problem) => !hasOwnSection(problem, fleet));
  return [
    h("h2", {}, problems.length > 0 ? plural(problems.length, "problem or notice", "problems and notices")
      : "No problem is known"),
    problemList(problems, fleet),
    regionsOutOfService(fleet),
    section("Hosts in maintenance", table("maintenance", [
      { title: "host", cell: (host) => name(visible(host)) },
      { title: "who and why", cell: () =>
        h("a", { href: "#rules?search=maintenance" }, "in the history of its rule") },
      { title: "to let its rules serve again",
        cell: (host) => actionOrCommand("endMaintenance", { host }, fleet) },
    ], fleet.maintenance ?? [], { key: String })),
    rollouts(fleet.rollouts),
  ];
}

export function problemList(problems, fleet) {
  return problems.length > 0 && h("ul", { class: "problems", "data-key": "problems" },
    problems.map((problem) => h("li", { class: `card banner is-${problemTone(problem)}` },
      h("p", { class: problemTone(problem) }, withCode(sentence(problem))),
      h("div", { class: "remedy" }, commit(problem, fleet), advice(problem, fleet)))));
}

/** Their sections say more about drained regions and maintenance than the notices do. */
const hasOwnSection = ({ kind, region }, fleet) => (kind === "maintenance" && fleet.maintenance)
  || (kind === "region_drained" && fleet.regions?.some((one) => one.drained && one.name === region));

/** The next step, with a button if it undoes a commit, and a link to what the problem is about. */
function advice(problem, fleet) {
  const [, rule, to = 0] = problem.command?.match(UNDO_COMMAND) ?? [];
  const link = (page, subject, text) => subject && subject !== currentRoute().subject
    && h("a", { href: urlOf(page, subject) }, text);
  return h("div", { class: "advice" },
    nextStep(problem, fleet),
    rule && isKnown(problem.revision) && actionButton("rollback", { rule, to }, fleet),
    problem.command?.startsWith("tradewind rollback ")
      && actionButton("undo", { revision: problem.revision }, fleet),
    problem.kind === "maintenance" && h("a", { href: "#problems" }, "End it"),
    link("rules", problem.rule, "Open the rule"), link("targets", problem.target, "Open the target"),
    link("nodes", problem.node, "Open the node"));
}

/** The page of a rule has its history, so it offers no command for that. */
function nextStep({ next: text = "", command }, fleet) {
  const { page, subject } = currentRoute();
  const hasHistory = page === "rules" && fleet.source?.kind === "orchestrator";
  if (!hasHistory || !subject || !command?.startsWith("tradewind rule history ")) {
    return (text || command) && next(text, command);
  }
  return [next(text.replace(command, "").replace(/: $/, "")),
    h("button", { class: "quiet", "data-do": "history" }, "see the history below")];
}

/** The commit that caused a problem, which leads to its difference. */
function commit({ revision }, fleet) {
  const change = fleet.changes?.find((one) => one.revision === revision);
  return change && h("p", {}, "the change: ",
    h("a", { href: urlOf("changes", revision) }, `revision ${revision}`),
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
