// The sources of `tradewind sync`: which rules they write, and when they last reported.

import { h, name } from "../base/dom.js";
import { isKnown, plural, relative, visible, words } from "../base/format.js";
import { byTone, filtered, isTrouble, needAttention, searchHead, searchNote, sorted, state, table }
  from "../base/tables.js";

const TONES = new Map([["live", "good"], ["failing", "bad"], ["silent", "bad"]]);
const KINDS = new Map([["docker", "Docker"], ["kubernetes", "Kubernetes"]]);

const toneOf = (source) => TONES.get(source.state) ?? "warn";

export function sourcesPage(fleet) {
  const all = [...(fleet.sources ?? [])].sort(byTone(toneOf));
  const troubled = all.map(toneOf).filter(isTrouble).length;
  const total = fleet.sourcesTotal ?? all.length;
  const found = filtered(all, (one) => [one.name, one.prefix, one.state]);
  return [
    searchHead(troubled === 0 ? plural(total, "sync source")
      : needAttention(troubled, total, "sync source"), "name or state"),
    table("sources", columns(fleet), sorted(found, columns(fleet)),
      { key: (one) => `${one.name} ${one.prefix}` }),
    total > 0 && searchNote(found.length),
  ];
}

const columns = (fleet) => [
  { title: "source", sort: "name", by: (source) => source.name, cell: (source) => [name(visible(source.name)),
    h("small", {}, ` ${KINDS.get(source.kind) ?? words(source.kind)}`)] },
  { title: "state", kind: "narrow", cell: (source) => state(toneOf(source), words(source.state)) },
  { title: "last report", kind: "narrow", cell: ({ lastHeardAt }) =>
    (isKnown(lastHeardAt) ? relative(Math.min(lastHeardAt, fleet.at), fleet.at) : "unknown") },
  { title: "writes", kind: "wide", cell: ({ rules, prefix, detail }) => [
    isKnown(rules) ? plural(rules, "rule") : "rules",
    prefix ? [" with the prefix ", h("code", {}, visible(prefix))] : null,
    detail ? h("span", { class: "line-of-text off" }, h("bdi", {}, visible(detail))) : null,
  ] },
];
