// The sources of `tradewind sync`: which rules they write, and when they last reported.

import { h, name } from "./dom.js";
import { isKnown, plural, relative, visible, words } from "./format.js";
import { byTone, isTrouble, needAttention, shortened, state, table } from "./tables.js";

/** Sources that are shown at first. */
const ROWS = 6;
const TONES = new Map([["live", "good"], ["failing", "bad"], ["silent", "bad"]]);
const KINDS = new Map([["docker", "Docker"], ["kubernetes", "Kubernetes"]]);

const toneOf = (source) => TONES.get(source.state) ?? "warn";

export function sources(fleet, ui) {
  const all = [...(fleet.sources ?? [])].sort(byTone(toneOf));
  if (all.length === 0) return [];
  const troubled = all.map(toneOf).filter(isTrouble).length;
  const total = fleet.sourcesTotal ?? all.length;
  const { shown, more } = shortened(all, ROWS, "sources", ui);
  return [
    h("h2", {}, troubled === 0 ? plural(total, "sync source")
      : needAttention(troubled, total, "sync source")),
    table("sources", columns(fleet), shown, { key: (one) => `${one.name} ${one.prefix}` }),
    more,
  ];
}

const columns = (fleet) => [
  { title: "source", cell: (source) => [name(visible(source.name)),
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
