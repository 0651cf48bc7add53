// The response cache: what it answers for each rule, why responses are not stored, and recent purges.

import { h, name } from "./dom.js";
import { count, percent, plural, time, visible, words } from "./format.js";
import { ruleLink, shortened, state, table } from "./tables.js";

/** Rules that are shown at first. */
const ROWS = 6;
/** Purges that are shown at first. */
const PURGE_ROWS = 3;
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export const cache = (fleet, ui) => [...traffic(fleet, ui), ...purges(fleet, ui)];

function traffic(fleet, ui) {
  if (!fleet.cache) return [];
  const { hitShare, entries, bytes, limitBytes, rules = [] } = fleet.cache;
  const { shown, more } = shortened(rules, ROWS, "cache", ui);
  return [
    h("h2", {}, hitShare === undefined ? "The cache has no requests"
      : `The cache answers ${percent(hitShare)} of the requests of its rules`),
    h("p", { class: "note" },
      `All nodes together hold ${plural(entries, "entry", "entries")} in ${size(bytes)} of `
      + `${size(limitBytes)}.`),
    table("cache", columns(fleet), shown, { key: (rule) => rule.id }),
    more,
  ];
}

function purges(fleet, ui) {
  const all = (fleet.purges ?? []).map((purge, index) => ({ ...purge, index }));
  if (all.length === 0) return [];
  const { shown, more } = shortened(all, PURGE_ROWS, "purges", ui);
  return [
    h(fleet.cache ? "h3" : "h2", { class: fleet.cache ? "part" : null }, "Recent purges"),
    table("purges", PURGE_COLUMNS, shown, { key: (purge) => `purge ${purge.index}` }),
    more,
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

const columns = (fleet) => [
  { title: "rule", cell: (rule) => ruleLink(rule.id, fleet) },
  { title: "req/s", kind: "number", cell: (rule) => count(rule.requestsPerSecond) },
  { title: "from cache", kind: "number", cell: (rule) => percent(rule.hitShare) },
  { title: "results", kind: "wide", cell: results },
  { title: "not stored", cell: ({ unstored }) =>
    unstored && `${percent(unstored.share)} ${words(unstored.reason)}` },
  { title: "targets", cell: ({ staleOnErrorShare: share }) =>
    (share > 0 ? state("warn", `fail; ${percent(share)} answered stale`) : null) },
];

/** "92 % hit, 8 % miss", the most frequent result first. */
function results(rule) {
  const all = Object.entries(rule.results ?? {}).filter(([, share]) => share > 0);
  all.sort(([, one], [, other]) => other - one);
  return all.map(([result, share]) => `${percent(share)} ${words(result)}`).join(", ");
}

function size(bytes) {
  const unit = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${count(bytes / 1024 ** unit)} ${UNITS[unit]}`;
}
