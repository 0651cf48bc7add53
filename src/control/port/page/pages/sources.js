// The sources of `tradewind sync`: which rules they write, and when they last reported.

import { h, name } from "../base/dom.js";
import { isKnown, plural, relative, visible, words } from "../base/format.js";
import { listPage, state } from "../base/tables.js";

const TONES = new Map([["live", "good"], ["failing", "bad"], ["silent", "bad"]]);
const KINDS = new Map([["docker", "Docker"], ["kubernetes", "Kubernetes"]]);

const toneOf = (source) => TONES.get(source.state) ?? "warn";

export const sourcesPage = (fleet) => listPage("sources", "sync source", {
  all: fleet.sources ?? [], total: fleet.sourcesTotal ?? 0, columns: columns(fleet), toneOf,
  searched: (one) => [one.name, one.prefix, one.state],
  key: (one) => `${one.name} ${one.prefix}`,
});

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
