// The difference between two versions of a rule, line by line, as in its YAML file.

import { h } from "./dom.js";
import { visible } from "./format.js";

/** Unchanged lines around a change. */
const CONTEXT = 3;
/** Beyond this many pairs of lines, a changed part is shown as replaced. */
const PAIRS = 1_000_000;
/** People write these keys first. The server sends all keys in alphabetical order. */
const LEADING_KEYS = new Set(["match", "hosts", "url", "name"]);

export function difference(before, after) {
  const lines = compare(yaml(before), yaml(after));
  if (lines.every(([kind]) => kind === " ")) {
    const hasHidden = lines.some(([, text]) => text.endsWith('…"'));
    return h("p", { class: "note" }, hasHidden
      ? "The visible contents are the same. Values that are hidden from you cannot be compared."
      : "Both versions have the same contents.");
  }
  const isNear = (at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1)
    .some(([kind]) => kind !== " ");
  const shown = [];
  lines.forEach((line, at) => {
    if (isNear(at)) shown.push(line);
    else if (shown.at(-1)?.[0] !== "…") shown.push(["…", ""]);
  });
  const kinds = { "+": "added", "-": "removed", "…": "gap" };
  return h("pre", { class: "diff", tabindex: 0 }, shown.map(([kind, text]) =>
    h("span", { class: kinds[kind] ?? null }, `${kind === "…" ? "⋮" : kind} ${visible(text)}`)));
}

/** Pairs of " ", "+" or "-" and a line. */
function compare(before, after) {
  let start = 0;
  while (start < before.length && before[start] === after[start]) start += 1;
  let end = 0;
  while (end < Math.min(before.length, after.length) - start
    && before.at(-1 - end) === after.at(-1 - end)) end += 1;
  const same = (lines) => lines.map((line) => [" ", line]);
  return [
    ...same(before.slice(0, start)),
    ...middle(before.slice(start, before.length - end), after.slice(start, after.length - end)),
    ...same(end ? before.slice(-end) : []),
  ];
}

/** By the longest common subsequence. */
function middle(before, after) {
  if (before.length * after.length > PAIRS) {
    return [...before.map((line) => ["-", line]), ...after.map((line) => ["+", line])];
  }
  const width = after.length + 1;
  const common = new Uint32Array((before.length + 1) * width);
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      common[i * width + j] = before[i] === after[j] ? common[(i + 1) * width + j + 1] + 1
        : Math.max(common[(i + 1) * width + j], common[i * width + j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length || j < after.length) {
    if (i < before.length && before[i] === after[j]) {
      lines.push([" ", before[i]]);
      i += 1;
      j += 1;
    } else if (j >= after.length
      || (i < before.length && common[(i + 1) * width + j] >= common[i * width + j + 1])) {
      lines.push(["-", before[i]]);
      i += 1;
    } else {
      lines.push(["+", after[j]]);
      j += 1;
    }
  }
  return lines;
}

/** The lines of a value in YAML's block style. */
export function yaml(value, indent = "") {
  if (value === undefined || value === null) return [];
  const entries = Array.isArray(value) ? value.map((item) => ["-", item])
    : Object.entries(value)
      .sort(([one], [other]) => LEADING_KEYS.has(other) - LEADING_KEYS.has(one))
      .map(([key, item]) => [`${scalar(key)}:`, item]);
  return entries.flatMap(([head, item]) => {
    if (typeof item !== "object" || item === null) return [`${indent}${head} ${scalar(item)}`];
    if (Object.keys(item).length === 0) {
      return [`${indent}${head} ${Array.isArray(item) ? "[]" : "{}"}`];
    }
    const nested = yaml(item, `${indent}  `);
    if (head !== "-") return [`${indent}${head}`, ...nested];
    return [`${indent}- ${nested[0].slice(indent.length + 2)}`, ...nested.slice(1)];
  });
}

function scalar(value) {
  if (typeof value !== "string") return String(value);
  const isPlain = /^[A-Za-z/][\w ./:@%+=-]*$/.test(value) && !/: |:$| $/.test(value)
    && !/^(true|false|null|yes|no|on|off)$/i.test(value);
  return isPlain ? value : JSON.stringify(value);
}
