// Relays: the nodes that forward requests of other regions to targets in their own.

import { h, name } from "../base/dom.js";
import { regionName, visible, words } from "../base/format.js";
import { listPage, nodeLink, state } from "../base/tables.js";

const TONES = new Map([
  ["live", "good"], ["draining", "off"], ["unreachable", "bad"], ["gone", "bad"],
]);

const toneOf = (relay) => TONES.get(relay.state) ?? "warn";

export const relaysPage = (fleet) => listPage("relays", "relay", {
  all: fleet.relays ?? [], total: fleet.relaysTotal ?? 0, columns: COLUMNS, toneOf,
  searched: (one) => [one.node, one.region, one.state],
  key: (one) => `${one.node} ${one.address}`,
});

const COLUMNS = [
  { title: "node", sort: "name", by: (relay) => relay.node, cell: (relay) => [nodeLink(relay.node),
    h("small", {}, " ", name(regionName(relay.region)))] },
  { title: "state", kind: "narrow", cell: (relay) => state(toneOf(relay), words(relay.state)) },
  { title: "address", kind: "narrow", cell: (relay) => visible(relay.address) },
  { title: "detail", kind: "wide", cell: ({ detail }) => detail && h("bdi", {}, visible(detail)) },
];
