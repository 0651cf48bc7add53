// The cause of one problem, its next step, and the actions that fit it.

import { next } from "../base/commands.js";
import { actionButton } from "../base/dialog.js";
import { h, name, withCode } from "../base/dom.js";
import { isKnown, time, visible } from "../base/format.js";
import { mayOperate } from "../base/rights.js";
import { currentRoute, urlOf } from "../base/routes.js";

/** The server chooses the rule and the version that undo a commit, which can be those of a pool. */
const UNDO_COMMAND = /^tradewind rule (?:rollback|delete) ([\w.-]+)(?: --to (\d+))?$/;
/** If only one node or region has such a problem, its visitors are better served elsewhere. */
const DRAINING_HELPS = ["rule_fails", "rule_hangs", "rule_slow", "rejections_rose", "connections_fail"];
const URGENCIES = { low: "not urgent", muted: "never posted, because of `notify: false`" };

export const generalActions = (fleet) => h("div", { class: "buttons" },
  ["purge", "drainRegion", "beginMaintenance"].map((action) => actionButton(action, {}, fleet)));

export function remedy(problem, fleet) {
  const { silence, ended } = problem;
  const link = (page, subject, text) => subject && subject !== currentRoute().subject
    && h("a", { href: urlOf(page, subject) }, text);
  return h("div", { class: "remedy", "data-key": "remedy" },
    fields(problem),
    commit(problem, fleet),
    silence && h("p", { class: "off" }, `silenced until ${time(silence.until)} by `, name(visible(silence.author)),
      ": ", name(visible(silence.reason))),
    !ended && h("div", { class: "advice" }, nextStep(problem, fleet)),
    h("div", { class: "advice" }, !ended && [cure(problem, fleet), silenceButton(problem, fleet)],
      link("rules", problem.rule, "Open the rule"), link("targets", problem.target, "Open the target"),
      link("nodes", problem.node, "Open the node")));
}

function fields({ subject, title, what, places = [], causes = [], evidence = [], severity, urgency, resolution }) {
  const rows = [
    ["What", [!`${subject} ${title}`.includes(what) && what]],
    ["Where", places],
    ["Cause", causes],
    ["Evidence", evidence],
    ["Urgency", [severity === "error" && URGENCIES[urgency]]],
    ["End", [resolution === "no_traffic" && "there was no traffic any more"]],
  ];
  return h("dl", {}, rows.filter(([, texts]) => texts[0]).map(([term, texts]) =>
    [h("dt", {}, term), h("dd", {}, texts.map((text) => h("div", {}, withCode(visible(text)))))]));
}

function cure({ kind, command = "", revision, node, region }, fleet) {
  const [, rule, to = 0] = command.match(UNDO_COMMAND) ?? [];
  if (rule && isKnown(revision)) return actionButton("rollback", { rule, to }, fleet);
  if (command.startsWith("tradewind rollback ")) return actionButton("undo", { revision }, fleet);
  if (kind === "maintenance") return h("a", { href: "#problems" }, "End it");
  if (!DRAINING_HELPS.includes(kind) || fleet.nodesTotal < 2) return null;
  if (node) return !fleet.nodes?.find((it) => it.name === node)?.draining && actionButton("drain", { node }, fleet);
  return fleet.regions?.some((it) => it.name === region && !it.drained) && actionButton("drainRegion", { region }, fleet);
}

/** A limited operator can silence only whole rules. */
function silenceButton({ id, includes = [], rules = [], severity, silence }, fleet) {
  if (!id || severity === "notice") return null;
  const own = mayOperate(fleet) ? { scope: "problem", names: [id, ...includes] }
    : { scope: "rule", names: rules };
  if (!silence) return actionButton("silence", own, fleet);
  const ended = own.names.includes(silence.name) ? own : { scope: silence.scope, names: [silence.name] };
  return actionButton("endSilence", ended, fleet);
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
