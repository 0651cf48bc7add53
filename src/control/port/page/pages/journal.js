// The page of the problems: the open ones, what is out of service on purpose, and what has happened.

import { actionOrCommand } from "../base/dialog.js";
import { h, name } from "../base/dom.js";
import { changesBefore, endedProblems } from "../base/fetched.js";
import { duration, plural, time, visible, zone } from "../base/format.js";
import { problemTone, summary } from "../base/headlines.js";
import { note, section, shortened, state, table } from "../base/tables.js";
import { changeLink } from "./changes.js";
import { opener, problemTable } from "./problems.js";
import { regionsOutOfService } from "./regions.js";
import { generalActions, remedy } from "./remedy.js";
import { rollouts } from "./rollouts.js";

const ROWS = 30;
/** Of the commits between two problems, only the last ones are listed. A `sync` can make thousands. */
const COMMITS_IN_A_ROW = 5;

export function problemsPage(fleet, ui) {
  const problems = (fleet.problems ?? []).filter((problem) => !hasOwnSection(problem, fleet));
  return [
    h("div", { class: "head" }, h("h2", {}, problems.length === 0 ? "No problem is open"
      : plural(problems.length, "problem or notice", "problems and notices")), generalActions(fleet)),
    problemTable(problems, fleet, ui),
    regionsOutOfService(fleet),
    section("Hosts in maintenance", table("maintenance", [
      { title: "host", cell: (host) => name(visible(host)) },
      { title: "who and why", cell: () =>
        h("a", { href: "#rules?search=maintenance" }, "in the history of its rule") },
      { title: "to let its rules serve again",
        cell: (host) => actionOrCommand("endMaintenance", { host }, fleet) },
    ], fleet.maintenance ?? [], { key: String })),
    rollouts(fleet.rollouts),
    section("Ended problems and commits", timeline(fleet, ui)),
  ];
}

/** Their sections say more about drained regions and maintenance than the notices do. */
const hasOwnSection = ({ kind, region }, fleet) => (kind === "maintenance" && fleet.maintenance)
  || (kind === "region_drained" && fleet.regions?.some((one) => one.drained && one.name === region));

/** The newest first. A problem stands at its beginning, above the commit that came before it. */
function timeline(fleet, ui) {
  const { problems = [], failure } = endedProblems(fleet);
  const { changes = fleet.changes ?? [] } = changesBefore((fleet.position?.revision ?? 0) + 1, fleet);
  const all = [
    ...problems.map((problem) => ({ problem, at: problem.firstSeen, key: `${problem.id} ${problem.firstSeen}` })),
    ...changes.map((change) => ({ change, at: change.at, key: `commit ${change.revision}` })),
  ].sort((one, other) => other.at - one.at);
  const events = all.filter((_, at) => at < COMMITS_IN_A_ROW
    || all.slice(at - COMMITS_IN_A_ROW, at + 1).some((event) => event.problem));
  const { shown, more } = shortened(events, ROWS, "timeline", ui);
  const details = ({ problem, key }) => problem && ui.open.get(key) && remedy(problem, fleet);
  return [table("timeline", [
    { title: `time (${zone})`, kind: "narrow", cell: ({ at }) => time(at) },
    { title: "kind", kind: "narrow", cell: ({ problem }) =>
      (problem ? state(problemTone(problem), visible(problem.severity)) : state("off", "commit")) },
    { title: "event", cell: ({ problem, change, key }) => (problem ? opener(summary(problem).headline, ui.open.get(key))
      : [changeLink(change), [change.author, change.message].map((text) => text && [", ", name(visible(text))])]) },
    { title: "lasted", kind: "number", cell: ({ problem, at }) =>
      problem && duration(Math.max(1_000, Math.round((problem.ended - at) / 1_000) * 1_000)) },
    { title: "recurrences", kind: "number", cell: ({ problem }) => problem && String(problem.recurrences ?? 0) },
  ], shown, { key: (event) => event.key, details }), more, failure && note(failure)];
}
