// The table of open problems, which several pages have, and its rows.

import { h, name, withCode } from "../base/dom.js";
import { count, shortUrl, time, UNKNOWN, visible } from "../base/format.js";
import { problemTone, summary } from "../base/headlines.js";
import { currentRoute, urlOf } from "../base/routes.js";
import { state, table } from "../base/tables.js";
import { remedy } from "./remedy.js";

/** A row opens its remedy. On the page of a rule, a node or a target, the first row is open at first. */
export function problemTable(rows, fleet, ui) {
  // The notices of one rate limit have the same id.
  const key = (problem) => `problem ${problem.id}${rows.filter((it) => it.id === problem.id).indexOf(problem) || ""}`;
  const first = (rows.length === 1 || currentRoute().subject) && rows[0];
  const isOpen = (problem) => ui.open.get(key(problem)) ?? problem === first;
  return table("problems", [
    { title: "severity", kind: "narrow", cell: (it) =>
      [it.silence ? state("off", "silenced") : state(problemTone(it), visible(it.severity)),
        it.severity === "error" && it.urgency && it.urgency !== "high" && h("small", { class: "cause" }, "not urgent")] },
    { title: "subject", kind: "subject", cell: subjectLink },
    { title: "problem", cell: (it) => [
      opener(summary(it).title, isOpen(it)),
      it.kind?.startsWith("target_") && h("small", {}, " ", name(shortUrl(it.target))),
      !isOpen(it) && it.causes && h("small", { class: "cause" }, withCode(visible(it.causes[0]))),
    ] },
    { title: "affected req/s", kind: "number", cell: (it) => count(it.affected || null) },
    { title: "since", kind: "number", cell: ({ firstSeen, since = firstSeen }) => (since ? time(since) : UNKNOWN) },
    { title: "recurrences", kind: "number", cell: (it) => count(it.recurrences ?? 0) },
  ], rows, { key, details: (problem) => isOpen(problem) && remedy(problem, fleet) });
}

/** For the keyboard. Its click reaches the row. */
export const opener = (text, isOpen = false) =>
  h("button", { class: "opener", "aria-expanded": String(isOpen) }, withCode(text));

function subjectLink(problem) {
  const { rule, node, nodes } = problem;
  const href = rule ? urlOf("rules", rule) : (node ?? nodes) && urlOf("nodes", node ?? "");
  return h(href ? "a" : "span", { href }, name(summary(problem).subject));
}
