// Certificates: when they expire, and why ordering one has failed.

import { command } from "../base/commands.js";
import { h, name } from "../base/dom.js";
import { count, date, isKnown, plural, relative, visible, words } from "../base/format.js";
import { operand } from "../base/shell.js";
import { byTone, filtered, isTrouble, needAttention, nodeLink, searchHead, searchNote, shortened, sorted, state, table }
  from "../base/tables.js";

/** Certificates that are shown at first. */
const ROWS = 50;
const TONES = new Map([
  ["valid", "good"], ["ordering", "off"], ["none", "off"], ["expired", "bad"], ["failing", "bad"],
]);

/** A failing order is only a warning while the earlier certificate is valid. */
const toneOf = ({ state: own, expiresAt }) =>
  (own === "failing" && isKnown(expiresAt) ? "warn" : TONES.get(own) ?? "warn");
const expiryOf = (certificate) => certificate.expiresAt ?? Number.MAX_SAFE_INTEGER;

export function certificatesPage(fleet, ui) {
  const all = fleet.certificates ?? [];
  const total = fleet.certificatesTotal ?? all.length;
  const troubled = all.map(toneOf).filter(isTrouble).length;
  // The document lists those in trouble first, so more can follow if all that it lists are.
  const atLeast = troubled === all.length && total > all.length ? "At least " : "";
  const found = filtered(all, (one) =>
    [one.name, one.state, one.node, one.source, one.lastError]);
  const worstFirst = found.toSorted((one, other) =>
    byTone(toneOf)(one, other) || expiryOf(one) - expiryOf(other));
  const { shown, more } = shortened(sorted(worstFirst, columns(fleet)), ROWS, "certificates", ui);
  return [
    searchHead(troubled === 0 ? plural(total, "certificate")
      : atLeast + needAttention(troubled, total, "certificate"), "name, state or error"),
    table("certificates", columns(fleet), shown,
      { key: (one) => `${one.name} ${one.node ?? one.source ?? ""}` }),
    total > 0 && searchNote(found.length),
    more,
    total > all.length ? h("p", { class: "note rest" },
      `${count(total - all.length)} more are not listed here.`,
      command("tradewind certificate list")) : null,
  ];
}

const columns = (fleet) => [
  { title: "name", sort: "name", by: (one) => one.name, cell: (one) => [name(visible(one.name)),
    one.node ? h("small", {}, " from a file at ", nodeLink(one.node)) : null,
    one.source ? h("small", {}, " from ", name(visible(one.source))) : null] },
  { title: "state", kind: "narrow", cell: (one) => state(toneOf(one), words(one.state)) },
  { title: "expiry", kind: "narrow", sort: "expiry", by: expiryOf, cell: ({ expiresAt }) => isKnown(expiresAt)
    && [date(expiresAt), h("span", { class: "off" }, `, ${relative(expiresAt, fleet.at)}`)] },
  { title: "last error", kind: "wide", cell: (one) => one.lastError && lastError(one, fleet) },
];

function lastError({ name: host, node, lastError: error, nextAttemptAt }, fleet) {
  const next = nextAttemptAt > fleet.at
    ? `The next attempt is ${relative(nextAttemptAt, fleet.at)}. To try now:` : "To try again:";
  return [
    h("span", { class: "line-of-text" }, h("bdi", {}, visible(error))),
    node ? null : h("div", { class: "advice" }, h("span", { class: "next" }, next),
      command(`tradewind certificate renew ${operand(host)}`)),
  ];
}

/** The worst certificate of a rule's hosts, in a few words. */
export function tlsOfRule({ tls }, fleet) {
  if (!tls) return null;
  const when = isKnown(tls.expiresAt) ? ` ${relative(tls.expiresAt, fleet.at)}` : "";
  const said = new Map([
    ["valid", when ? `TLS until ${date(tls.expiresAt)}` : "TLS"],
    ["ordering", "certificate is being ordered"],
    ["expiring", `certificate expires${when || " soon"}`],
    ["failing", "ordering the certificate fails"],
    ["expired", `certificate expired${when}`],
    ["none", "no certificate"],
  ]).get(tls.state) ?? `certificate: ${words(tls.state)}`;
  return h("span", { class: `tls ${isTrouble(toneOf(tls)) ? toneOf(tls) : "off"}` }, said);
}
