// Parts that the tables share: the frame, long lists, searching, sorting, states and links.

import { h, name } from "./dom.js";
import { count, percent, plural, regionName, visible } from "./format.js";
import { parameter, regionUrl, urlOf } from "./routes.js";

/** The most rows that an opened list shows. */
const MAX_ROWS = 200;

/**
 * A table that becomes a list of cards on a phone. A column is `{ title, kind, cell(item) }`, and is
 * left out if none of the items has anything in it. It can be sorted by if it has `sort`, its name in
 * the URL. With `details(item)`, a click on a row toggles its key in `ui.open`, and the details follow it.
 */
export function table(kind, columns, items, { key, details }) {
  const cells = items.map((item) => columns.map((column) => column.cell(item)));
  const isUsed = columns.map((_, at) => cells.some((row) => !isEmpty(row[at])));
  const used = columns.filter((_, at) => isUsed[at]);
  const rows = items.map((item, index) => {
    const more = details?.(item);
    return [
      h("tr", { "data-key": key(item), "data-do": details && "toggle", "data-open": details && key(item) },
        columns.map(({ title, kind: own }, at) => isUsed[at]
          && h(at === 0 ? "th" : "td", { scope: at === 0 && "row", class: own, "data-label": title },
            cells[index][at]))),
      more && h("tr", { class: "details", "data-key": `details ${key(item)}` }, h("td", { colspan: used.length }, more)),
    ];
  });
  return items.length === 0 ? null : h("table", { class: `list ${kind}`, "data-key": kind },
    h("thead", {}, h("tr", {}, used.map(heading))),
    h("tbody", {}, rows));
}

function heading({ title, kind, sort }) {
  if (!sort) return h("th", { scope: "col", class: kind }, title);
  const orders = kind === "number" ? [`-${sort}`, sort] : [sort, `-${sort}`];
  const current = parameter("sort");
  const direction = orders.includes(current) && (current === sort ? "ascending" : "descending");
  return h("th", { scope: "col", class: kind, "aria-sort": direction },
    h("button", { "data-do": "sort", "data-sort": orders[orders.indexOf(current) + 1] ?? "" }, title));
}

/** The items in the order that the URL names, by the value that `by(item)` of that column gives. */
export function sorted(items, columns) {
  const order = parameter("sort");
  const { by } = columns.find(({ sort }) => sort === order.replace(/^-/, "")) ?? {};
  if (!by) return items;
  const compare = (one, other) => (typeof one === "string"
    ? one.localeCompare(other, "en", { numeric: true }) : (one ?? -1) - (other ?? -1));
  const sign = order.startsWith("-") ? -1 : 1;
  return items.toSorted((one, other) => sign * compare(by(one), by(other)));
}

const isEmpty = (content) => [content].flat(9).every((part) => !part);

/** The `first` items, or all of them once the list `open` is opened, and the button for that. */
export function shortened(items, first, open, ui) {
  if (items.length <= first + 1) return { shown: items, more: null };
  const isOpen = ui.open.get(open) ?? false;
  const all = items.length > MAX_ROWS ? `the first ${MAX_ROWS}` : `all ${count(items.length)}`;
  return {
    shown: items.slice(0, isOpen ? MAX_ROWS : first),
    more: h("button", { class: "quiet", "data-key": `more ${open}`, "data-do": "toggle",
      "data-open": open, "aria-expanded": String(isOpen) }, isOpen ? "Show fewer" : `Show ${all}`),
  };
}

/** The heading of a list, with the field that searches it. */
export function searchHead(title, placeholder) {
  return h("div", { class: "head", "data-key": "head" }, h("h2", {}, title),
    h("input", { type: "search", name: "search", spellcheck: "false", value: parameter("search"),
      placeholder: `Search by ${placeholder}`, "aria-label": "Search" }));
}

/** The items whose text contains what is searched for. */
export function filtered(items, textOf) {
  const wanted = parameter("search").trim().toLowerCase();
  return items.filter((item) => textOf(item).flat(2).join(" ").toLowerCase().includes(wanted));
}

/** Says that a search has found nothing, or more than the server lists. */
export function searchNote(listed, total = listed) {
  if (total === 0) return note("Nothing matches this search.");
  return total > listed
    && note(`These are ${count(listed)} of ${count(total)}. Search or sort to see the others.`);
}

/** A button that sets a parameter of the URL. */
export const choice = (key, [value, text], chosen) => h("button", { "data-do": "choose", "data-parameter": key,
  "data-value": value, "aria-pressed": String(value === chosen) }, text);

export const note = (...text) => h("p", { class: "note" }, text);

/** A part of a page under its heading; nothing if it has no content. */
export const section = (title, ...content) => !isEmpty(content)
  && h("section", { "data-key": title }, h("h3", {}, title), content);

/** Pairs of a term and its description, without those that have none. */
export const facts = (pairs) => h("dl", { class: "facts" }, pairs.map(([term, text]) =>
  !isEmpty(text) && h("div", { "data-key": term }, h("dt", {}, term), h("dd", {}, text))));

export const failures = ({ failedShare, failing }) =>
  h("span", { class: failing ? "failing bad" : null }, percent(failedShare));

/** A state in words, with a mark whose shape and colour show its tone. */
export const state = (tone, words) => h("span", { class: `state ${tone}` }, words);

/** Orders items by their tone, the worst first. */
export const byTone = (toneOf) => (one, other) =>
  TONES.indexOf(toneOf(one)) - TONES.indexOf(toneOf(other));

const TONES = ["bad", "warn", "off", "good"];

export const isTrouble = (tone) => tone === "bad" || tone === "warn";

/** "2 relays need attention, of 9", or "9 relays" if none does. */
export function needAttention(troubled, total, noun) {
  if (troubled === 0) return plural(total, noun);
  const ofTotal = troubled < total ? `, of ${count(total)}` : "";
  return `${plural(troubled, `${noun} needs`, `${noun}s need`)} attention${ofTotal}`;
}

/** A page with one searchable table, whose worst rows come first. `searched` gives a row's texts. */
export function listPage(kind, noun, { all, total, columns, toneOf, searched, key }) {
  const troubled = all.map(toneOf).filter(isTrouble).length;
  const found = filtered(all.toSorted(byTone(toneOf)), searched);
  return [
    searchHead(needAttention(troubled, total, noun), "name or state"),
    table(kind, columns, sorted(found, columns), { key }),
    total > 0 && searchNote(found.length),
  ];
}

export const ruleLink = (id) => h("a", { href: urlOf("rules", id) }, name(visible(id)));

export const nodeLink = (node) => h("a", { href: urlOf("nodes", node) }, name(visible(node)));

export const regionLink = (region = "") => h("a", { href: regionUrl(region) }, name(regionName(region)));
