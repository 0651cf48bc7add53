// Which requests of a rule are lost. Failures always are. The other outcomes also occur in normal traffic,
// so they are lost only while a problem reports them.
//
// Invariant: a figure has the colour of trouble only if it shows lost requests itself.

import { h } from "../base/dom.js";
import { isKnown, percent, sumOf } from "../base/format.js";
import { concernsRule, lossTone, REFUSING_KINDS } from "../base/headlines.js";
import { failures } from "../base/tables.js";

/** The kinds of problems that report each outcome. */
const KINDS = {
  failed: ["rule_fails", "unlisted_cell"],
  refused: REFUSING_KINDS,
  rejected: ["rejections_rose", "target_rejects"],
  abandoned: ["rule_hangs", "auth_unavailable", "no_responses"],
};

export const problemOf = (rule, kinds, { problems }) =>
  problems?.find((it) => kinds.includes(it.kind) && concernsRule(it, rule.id));

/** `bad` or `warn` if requests with this outcome are lost. `figures` are those of the rule or of a part of it. */
function toneOf(outcome, figures, fleet) {
  const problem = figures[`${outcome}Share`] > 0 && problemOf(figures, KINDS[outcome], fleet);
  return problem && isAtPlace(problem, figures) ? lossTone(problem) : null;
}

const isAtPlace = (problem, figures) =>
  ["node", "region"].every((place) => !problem[place] || !figures[place] || problem[place] === figures[place]);

/** The `share` and the `rate` of the lost requests, and their `tone`. */
export function losses(figures, fleet) {
  const parts = ["refused", "rejected", "abandoned"]
    .map((outcome) => ({ share: figures[`${outcome}Share`], tone: toneOf(outcome, figures, fleet) }))
    .filter((part) => part.tone);
  // Redirects, empty pages and hanging bodies have no figure besides that of their problem.
  const other = parts.length === 0 && problemOf(figures, ["responses_changed", "rule_hangs"], fleet);
  if (other) parts.push({ share: affectedShare(other, figures, fleet), tone: lossTone(other) });
  if (figures.action === "maintenance") parts.push({ share: 1, tone: "warn" });
  parts.push({ share: figures.failedShare, tone: figures.failing ? "bad" : toneOf("failed", figures, fleet) });
  const share = Math.min(1, sumOf(parts, (part) => part.share));
  const tone = ["bad", "warn"].find((it) => parts.some((part) => part.tone === it && part.share > 0)) ?? "good";
  return { share, rate: share * (figures.requestsPerSecond ?? 0), tone };
}

/** The share of a problem is that at its own node or region. A whole rule, or the region of that node, loses less. */
function affectedShare({ node, region, share = 0, affected = 0 }, figures, fleet) {
  const home = region ?? fleet.nodes?.find((it) => it.name === node)?.region;
  if (node ? node === figures.node : !region || region === figures.region) return share;
  const hasPlace = !figures.node && (!isKnown(figures.region) || figures.region === home);
  return hasPlace ? Math.min(share, affected / figures.requestsPerSecond || 0) : 0;
}

/** Those in trouble by their lost requests, and then the others in their order. */
export function byLosses(all, fleet) {
  const rows = all.map((figures) => ({ ...figures, lost: losses(figures, fleet) }));
  const harm = ({ lost }) => (lost.tone === "good" ? 0 : lost.rate);
  return rows.sort((one, other) => harm(other) - harm(one));
}

export function success(figures, fleet) {
  const { share, tone } = losses(figures, fleet);
  return h("span", { class: tone !== "good" && tone }, percent(figures.requestsPerSecond > 0 ? 1 - share : null));
}

/** The columns of a table whose rows have the `id` of a rule, and figures. */
export function outcomeColumns(fleet) {
  const column = (title, outcome) => ({ title, kind: "number", cell(row) {
    const share = row[`${outcome}Share`];
    return isKnown(share) && h("span", { class: toneOf(outcome, row, fleet) }, percent(share));
  } });
  return {
    success: { title: "success", kind: "number", cell: (row) => success(row, fleet) },
    failed: { title: "failed", kind: "number", cell: (row) => failures(row) },
    refused: column("refused", "refused"),
    rejected: column("4xx", "rejected"),
    abandoned: column("abandoned", "abandoned"),
  };
}
