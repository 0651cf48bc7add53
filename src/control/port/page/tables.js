// Parts that the tables share: the frame, long lists, filters, states and links to rules.

import { h, name } from "./dom.js";
import { count, plural, visible } from "./format.js";

/** The most rows that an opened list shows. */
const MAX_ROWS = 200;

/**
 * A table that becomes a list of cards on a phone. A column is `{ title, kind, cell(item) }`, and is
 * left out if none of the items has anything in it. `below(item)` can add a row of full width.
 */
export function table(kind, columns, items, { key, below }) {
  const cells = items.map((item) => columns.map((column) => column.cell(item)));
  const isUsed = columns.map((_, at) => cells.some((row) => !isEmpty(row[at])));
  const used = columns.filter((_, at) => isUsed[at]);
  const rows = items.map((item, index) => {
    const detail = below?.(item);
    return [
      h("tr", { "data-key": key(item) }, columns.map(({ title, kind: own }, at) => isUsed[at]
        && h(at === 0 ? "th" : "td", { scope: at === 0 && "row", class: own, "data-label": title },
          cells[index][at]))),
      isEmpty(detail) ? null : h("tr", { "data-key": `${key(item)} detail`, class: "detail" },
        h("td", { colspan: used.length }, detail)),
    ];
  });
  return items.length === 0 ? null : h("table", { class: `list ${kind}`, "data-key": kind },
    h("thead", {}, h("tr", {}, used.map(({ title, kind: own }) =>
      h("th", { scope: "col", class: own }, title)))),
    h("tbody", {}, rows));
}

const isEmpty = (content) => [content].flat(9).every((part) => !part);

/** The `first` items, or all of them once the list `open` is opened, and the button for that. */
export function shortened(items, first, open, ui) {
  if (items.length <= first + 1) return { shown: items, more: null };
  const isOpen = ui.open.has(open);
  const all = items.length > MAX_ROWS ? `the first ${MAX_ROWS}` : `all ${count(items.length)}`;
  return {
    shown: items.slice(0, isOpen ? MAX_ROWS : first),
    more: h("button", { class: "quiet", "data-key": `more ${open}`, "data-do": "toggle",
      "data-open": open, "aria-expanded": String(isOpen) }, isOpen ? "Show fewer" : `Show ${all}`),
  };
}

/** The field that filters the list `list`. */
export function filterField(list, placeholder) {
  return h("label", { class: "filter" }, h("span", {}, "Filter"),
    h("input", { type: "search", "data-filter": list, spellcheck: "false", placeholder,
      "aria-label": `Filter ${list}` }));
}

/** The items whose text contains what was typed into the field of `list`. */
export function filtered(items, list, ui, textOf) {
  const wanted = (ui.filters[list] ?? "").trim().toLowerCase();
  if (!wanted) return items;
  return items.filter((item) => textOf(item).flat(2).join(" ").toLowerCase().includes(wanted));
}

/** A state in words, with a mark whose shape and colour show its tone. */
export const state = (tone, words) => h("span", { class: `state ${tone}` }, words);

/** Orders items by their tone, the worst first. */
export const byTone = (toneOf) => (one, other) =>
  TONES.indexOf(toneOf(one)) - TONES.indexOf(toneOf(other));

const TONES = ["bad", "warn", "off", "good"];

export const isTrouble = (tone) => tone === "bad" || tone === "warn";

/** "2 relays need attention, of 9". */
export function needAttention(troubled, total, noun) {
  const ofTotal = troubled < total ? `, of ${count(total)}` : "";
  return `${plural(troubled, `${noun} needs`, `${noun}s need`)} attention${ofTotal}`;
}

/** The id of a rule, which leads to its row if the document lists it. */
export function ruleLink(id, fleet) {
  if (!fleet.rules?.some((rule) => rule.id === id)) return name(visible(id));
  return h("button", { class: "inline", "data-do": "rule", "data-rule": id }, name(visible(id)));
}
