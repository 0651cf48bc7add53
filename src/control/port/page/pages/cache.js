// The response cache: what it answers for each rule, why responses are not stored, and recent purges.

import { actionButton } from "../base/dialog.js";
import { h, name } from "../base/dom.js";
import { count, percent, plural, size, time, visible, words } from "../base/format.js";
import { note, ruleLink, section, sorted, state, table } from "../base/tables.js";

export function cachePage(fleet) {
  const { hitShare, entries, bytes, limitBytes, rules = [] } = fleet.cache ?? {};
  const purges = fleet.purges ?? [];
  return [
    h("div", { class: "head" },
      h("h2", {}, hitShare === undefined ? "The cache has no requests"
        : `The cache answers ${percent(hitShare)} of the requests of its rules`),
      actionButton("purge", {}, fleet)),
    fleet.cache && note(`All nodes together hold ${plural(entries, "entry", "entries")} in `
      + `${size(bytes)} of ${size(limitBytes)}.`),
    table("cache", COLUMNS, sorted(rules, COLUMNS), { key: (rule) => rule.id }),
    section("Recent purges",
      table("purges", PURGE_COLUMNS, purges, { key: (purge) => `purge ${purges.indexOf(purge)}` })),
  ];
}

const PURGE_COLUMNS = [
  { title: "time", cell: (purge) => time(purge.at) },
  { title: "purged", cell: ({ kind, value, soft }) => [
    kind === "all" ? "everything" : [`${words(kind)} `, h("code", {}, visible(value))],
    soft ? h("small", {}, " soft") : null,
  ] },
  { title: "hosts", cell: ({ hosts }) => (hosts?.length ? name(visible(hosts.join(", "))) : "all") },
  { title: "by", cell: ({ author, node }) => [name(visible(author)),
    node ? h("small", {}, " at ", name(visible(node))) : null] },
];

const COLUMNS = [
  { title: "rule", sort: "name", by: (rule) => rule.id, cell: (rule) => ruleLink(rule.id) },
  { title: "req/s", kind: "number", sort: "requests", by: (rule) => rule.requestsPerSecond,
    cell: (rule) => count(rule.requestsPerSecond) },
  { title: "from cache", kind: "number", sort: "hits", by: (rule) => rule.hitShare,
    cell: (rule) => percent(rule.hitShare) },
  { title: "results", kind: "wide", cell: cacheResults },
  { title: "not stored", cell: ({ unstored }) =>
    unstored && `${percent(unstored.share)} ${words(unstored.reason)}` },
  { title: "targets", cell: ({ staleOnErrorShare: share }) =>
    (share > 0 ? state("warn", `fail; ${percent(share)} answered stale`) : null) },
];

/** "92 % hit, 8 % miss", the most frequent result first. */
export function cacheResults(rule) {
  const all = Object.entries(rule.results ?? {}).filter(([, share]) => share > 0);
  all.sort(([, one], [, other]) => other - one);
  return all.map(([result, share]) => `${percent(share)} ${words(result)}`).join(", ");
}
