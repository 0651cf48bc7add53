// Relays: the nodes that forward requests of other regions to targets in their own.

import { h, name } from "./dom.js";
import { plural, visible, words } from "./format.js";
import { regionName } from "./matrix.js";
import { byTone, isTrouble, needAttention, shortened, state, table } from "./tables.js";

/** Relays that are shown at first. */
const ROWS = 6;
const TONES = new Map([
  ["live", "good"], ["draining", "off"], ["unreachable", "bad"], ["gone", "bad"],
]);

const toneOf = (relay) => TONES.get(relay.state) ?? "warn";

export function relays(fleet, ui) {
  const all = [...(fleet.relays ?? [])].sort(byTone(toneOf));
  if (all.length === 0) return [];
  const troubled = all.map(toneOf).filter(isTrouble).length;
  const total = fleet.relaysTotal ?? all.length;
  const { shown, more } = shortened(all, ROWS, "relays", ui);
  return [
    h("h2", {}, troubled === 0 ? plural(total, "relay") : needAttention(troubled, total, "relay")),
    table("relays", COLUMNS, shown, { key: (relay) => `${relay.node} ${relay.address}` }),
    more,
  ];
}

const COLUMNS = [
  { title: "node", cell: (relay) => [name(visible(relay.node)),
    h("small", {}, " ", name(regionName(relay.region)))] },
  { title: "state", kind: "narrow", cell: (relay) => state(toneOf(relay), words(relay.state)) },
  { title: "address", kind: "narrow", cell: (relay) => visible(relay.address) },
  { title: "detail", kind: "wide", cell: ({ detail }) => detail && h("bdi", {}, visible(detail)) },
];
