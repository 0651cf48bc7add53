// Relays: the nodes that forward requests of other regions to targets in their own.

import { h, name } from "../base/dom.js";
import { plural, regionName, visible, words } from "../base/format.js";
import { byTone, filtered, isTrouble, needAttention, nodeLink, searchHead, searchNote, sorted, state, table }
  from "../base/tables.js";

const TONES = new Map([
  ["live", "good"], ["draining", "off"], ["unreachable", "bad"], ["gone", "bad"],
]);

const toneOf = (relay) => TONES.get(relay.state) ?? "warn";

export function relaysPage(fleet) {
  const all = [...(fleet.relays ?? [])].sort(byTone(toneOf));
  const troubled = all.map(toneOf).filter(isTrouble).length;
  const total = fleet.relaysTotal ?? all.length;
  const found = filtered(all, (one) => [one.node, one.region, one.state]);
  return [
    searchHead(troubled === 0 ? plural(total, "relay")
      : needAttention(troubled, total, "relay"), "name or state"),
    table("relays", COLUMNS, sorted(found, COLUMNS), { key: (one) => `${one.node} ${one.address}` }),
    total > 0 && searchNote(found.length),
  ];
}

const COLUMNS = [
  { title: "node", sort: "name", by: (relay) => relay.node, cell: (relay) => [nodeLink(relay.node),
    h("small", {}, " ", name(regionName(relay.region)))] },
  { title: "state", kind: "narrow", cell: (relay) => state(toneOf(relay), words(relay.state)) },
  { title: "address", kind: "narrow", cell: (relay) => visible(relay.address) },
  { title: "detail", kind: "wide", cell: ({ detail }) => detail && h("bdi", {}, visible(detail)) },
];
