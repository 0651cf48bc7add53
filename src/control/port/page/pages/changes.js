// The changes: who changed what, how far it got, and the way back.

import { MAX_DIFFERENCES } from "../base/actions.js";
import { actionOrCommand } from "../base/dialog.js";
import { difference } from "../base/diff.js";
import { h, name } from "../base/dom.js";
import { changeOf, changesBefore, contentOf, versionsOf } from "../base/fetched.js";
import { count, duration, isKnown, plural, someOf, time, visible, zone } from "../base/format.js";
import { parameter, urlOf } from "../base/routes.js";
import { facts, filtered, note, ruleLink, searchHead, searchNote, sorted, table }
  from "../base/tables.js";
import { problemTable } from "./problems.js";
import { rollouts } from "./rollouts.js";

const DRAIN_PREFIX = "tradewind.drain.";

export function changesPage(fleet) {
  const recent = parameter("before") ? [] : fleet.changes ?? [];
  const before = Number(parameter("before")) || (recent.at(-1)?.revision ?? (fleet.position?.revision ?? 0) + 1);
  const { changes = [], next, failure } = changesBefore(before, fleet);
  const all = [...recent, ...changes.filter((change) => change.revision < before)];
  const found = filtered(all, (it) => [it.rules?.map((rule) => rule.id), it.author, it.message]);
  return [
    searchHead("Changes", "rule, author or message"),
    table("changes", columns(fleet), sorted(found, columns(fleet)), { key: (change) => change.revision }),
    all.length > 0 ? searchNote(found.length) : !failure && note("No change is stored."),
    failure && note(failure),
    next && note(h("a", { href: `#changes?before=${next}` }, "Earlier changes")),
    rollouts(fleet.rollouts),
  ];
}

export const changeLink = (change) => h("a", { href: urlOf("changes", change.revision) }, described(change));

const columns = (fleet) => [
  { title: "change", cell: changeLink },
  { title: "message", cell: (change) => change.message && name(visible(change.message)) },
  { title: "author", sort: "author", by: (change) => change.author,
    cell: (change) => name(visible(change.author)) },
  { title: `time (${zone})`, kind: "narrow", sort: "time", by: (change) => change.at,
    cell: (change) => time(change.at) },
  { title: "nodes", cell: (change) => reach(change, fleet) },
];

export function briefChange(change, fleet) {
  return h("a", { href: urlOf("changes", change.revision), "data-key": change.revision },
    h("b", {}, described(change)),
    change.message && h("span", {}, name(visible(change.message))),
    h("small", {}, time(change.at), change.author && [", by ", name(visible(change.author))]),
    h("small", {}, reach(change, fleet)));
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

export function reach({ at, rules = [], reached, nodes, afterMs, rejected }, fleet) {
  // All nodes have the commit of a stage, but only some use its new version.
  const rollout = fleet.rollouts?.find((it) => at >= it.began && rules.some(({ id }) => it.rules.includes(id)));
  if (rollout) return `in a rollout, now on ${count(rollout.nodesNew)} of ${plural(rollout.nodes, "node")}`;
  if (!isKnown(reached) || !isKnown(nodes)) return null;
  const after = isKnown(afterMs) ? ` after ${duration(afterMs)}` : "";
  return h("span", { class: reached < nodes ? "warn" : null },
    `active on ${count(reached)} of ${plural(nodes, "node")}`,
    rejected > 0 ? `, rejected by ${rejected}` : after);
}

export function changePage(revision, fleet, ui) {
  const change = /^\d+$/.test(revision) && changeOf(Number(revision), fleet);
  const title = h("h2", {}, `Revision ${visible(revision)}`);
  if (!change) {
    const { failure } = /^\d+$/.test(revision) ? changesBefore(Number(revision) + 1, fleet) : {};
    return [title, note(failure ?? "No stored version of a rule has this revision.")];
  }
  const { rules = [], rulesTotal = rules.length } = change;
  return [
    h("div", { class: "head" }, title,
      rulesTotal > 1 && actionOrCommand("undo", { revision: change.revision }, fleet)),
    facts([["Time", `${time(change.at)} ${zone}`], ["Author", visible(change.author)],
      ["Message", visible(change.message)], ["Nodes", reach(change, fleet)]]),
    problemTable((fleet.problems ?? []).filter((problem) => problem.revision === change.revision), fleet, ui),
    rules.map((rule, at) => ruleChange(rule, fleet, at < MAX_DIFFERENCES)),
    rulesTotal > rules.length && note(`These are ${rules.length} of ${count(rulesTotal)} rules.`),
  ];
}

function ruleChange(rule, fleet, showsDifference) {
  const { versions, failure } = showsDifference ? versionsOf(rule.id, fleet) : {};
  const find = (version) => versions.find((one) => one.version === version);
  const newest = versions?.[0]?.version;
  return h("section", { "data-key": rule.id },
    h("div", { class: "head" },
      h("h3", {}, `${verbOf(rule)} `, ruleLink(rule.id),
        rule.from > 0 && isKnown(rule.to) && h("span", {}, ` from version ${rule.from} to ${rule.to}`)),
      showsDifference && actionOrCommand("rollback", { rule: rule.id, to: rule.from }, fleet)),
    newest > (rule.to ?? rule.from + 1) && note(`A rollback also undoes the changes up to version ${newest}.`),
    versions ? difference(find(rule.from)?.data, contentOf(find(rule.to))) : note(failure));
}
