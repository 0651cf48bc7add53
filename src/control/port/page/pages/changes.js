// The last hour's changes: who changed what, how far it got, and the way back.

import { command } from "../base/commands.js";
import { actionOrCommand } from "../base/dialog.js";
import { difference } from "../base/diff.js";
import { h, name } from "../base/dom.js";
import { versionsOf } from "../base/fetched.js";
import { count, duration, isKnown, plural, someOf, time, visible, zone } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { facts, filtered, note, ruleLink, searchHead, searchNote, sorted, table }
  from "../base/tables.js";
import { problemList } from "./health.js";
import { rollouts } from "./rollouts.js";

/** Rules of one change whose difference is shown. */
const DIFFERENCES = 5;
const DRAIN_PREFIX = "tradewind.drain.";

export function changesPage(fleet) {
  const all = fleet.changes ?? [];
  const found = filtered(all, (it) => [it.rules?.map((rule) => rule.id), it.author, it.message]);
  return [
    searchHead("Changes of the last hour", "rule, author or message"),
    table("changes", COLUMNS, sorted(found, COLUMNS), { key: (change) => change.revision }),
    all.length > 0 ? searchNote(found.length) : note("No rule has changed in the last hour."),
    rollouts(fleet.rollouts),
  ];
}

const COLUMNS = [
  { title: "change", cell: (change) => h("a", { href: urlOf("changes", change.revision) }, described(change)) },
  { title: "message", cell: (change) => change.message && name(visible(change.message)) },
  { title: "author", sort: "author", by: (change) => change.author,
    cell: (change) => name(visible(change.author)) },
  { title: `time (${zone})`, kind: "narrow", sort: "time", by: (change) => change.at,
    cell: (change) => time(change.at) },
  { title: "nodes", cell: reach },
];

export function briefChange(change) {
  return h("a", { href: urlOf("changes", change.revision), "data-key": change.revision },
    h("b", {}, described(change)),
    change.message && h("span", {}, name(visible(change.message))),
    h("small", {}, time(change.at), change.author && [", ", name(visible(change.author))]),
    h("small", {}, reach(change)));
}

/** "Changed shop", "Created shop, wiki and 3 more" or "Drained sin". */
function described({ rules = [], rulesTotal = rules.length }) {
  if (rules.length === 0) return "Changed no rule";
  const [first] = rules;
  if (rulesTotal === 1 && first.id.startsWith(DRAIN_PREFIX)) {
    return `${isKnown(first.to) ? "Drained" : "Undrained"} ${visible(first.id.slice(DRAIN_PREFIX.length))}`;
  }
  const verb = rules.every((rule) => verbOf(rule) === verbOf(first)) ? verbOf(first) : "Changed";
  return `${verb} ${someOf(rules.map((rule) => rule.id), 2, rulesTotal)}`;
}

function verbOf({ from, to }) {
  if (!isKnown(to)) return "Deleted";
  return from ? "Changed" : "Created";
}

export function reach({ reached, nodes, afterMs, rejected }) {
  if (!isKnown(reached) || !isKnown(nodes)) return null;
  const after = isKnown(afterMs) ? ` after ${duration(afterMs)}` : "";
  return h("span", { class: reached < nodes ? "warn" : null },
    `active on ${count(reached)} of ${plural(nodes, "node")}`,
    rejected > 0 ? `, rejected by ${rejected}` : after);
}

export function changePage(revision, fleet) {
  const change = fleet.changes?.find((one) => String(one.revision) === revision);
  const title = h("h2", {}, `Revision ${visible(revision)}`);
  if (!change) {
    return [title, note("This is not among the latest changes. The page of each rule has its history.")];
  }
  const { rules = [], rulesTotal = rules.length } = change;
  return [
    title,
    facts([["Time", `${time(change.at)} ${zone}`], ["Author", visible(change.author)],
      ["Message", visible(change.message)], ["Nodes", reach(change)]]),
    problemList((fleet.problems ?? []).filter((problem) => problem.revision === change.revision), fleet),
    rules.map((rule, at) => ruleChange(rule, fleet, at < DIFFERENCES)),
    rulesTotal > rules.length && note(`These are ${rules.length} of ${count(rulesTotal)} rules. `,
      command("tradewind rule history")),
  ];
}

function ruleChange(rule, fleet, showsDifference) {
  const { versions, failure } = showsDifference ? versionsOf(rule.id, fleet) : {};
  const dataOf = (version) => versions.find((one) => one.version === version)?.data;
  const newest = versions?.[0]?.version;
  return h("section", { "data-key": rule.id },
    h("div", { class: "head" },
      h("h3", {}, `${verbOf(rule)} `, ruleLink(rule.id),
        rule.from > 0 && isKnown(rule.to) && h("span", {}, ` from version ${rule.from} to ${rule.to}`)),
      actionOrCommand("rollback", { rule: rule.id, to: rule.from }, fleet)),
    newest > (rule.to ?? rule.from + 1) && note(`A rollback also undoes the changes up to version ${newest}.`),
    versions ? difference(dataOf(rule.from), dataOf(rule.to)) : note(failure));
}
