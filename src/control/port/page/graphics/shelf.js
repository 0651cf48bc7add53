// The targets of one region in the picture: a row for each, or one bar for all of them.
//
// A row is filled to its share of the fleet's requests to targets.

import { svg } from "../base/dom.js";
import { count, percent, plural, regionName, shortUrl, sumOf, wrapped } from "../base/format.js";
import { urlOf } from "../base/routes.js";
import { regionHealth, regionTargetsUrl, TARGET_STATES, targetReason, targetStyle } from "../base/targets.js";

const MAX_ROWS = 4;
const ROW = 22;
export const LINE = 15;
const BAR = 7;
/** The room for the mark at the left of a row, and for the share at its right. */
const MARK = 20;
const SHARE = 44;
/** The height of a bar with its text. */
export const BAR_HEIGHT = 26;
const MARKS = {
  good: "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0",
  off: "M-4-1.5h8v3h-8Z",
  warn: "M0-5L5 4H-5Z",
  bad: "M-3-5L0-2L3-5L5-3L2 0L5 3L3 5L0 2L-3 5L-5 3L-2 0L-5-3Z",
};

/** `{ height, draw(x, y) }` for the `targets` of a region, where `x` is the centre and `y` the top. */
export function shelf(targets, fleet, { width, isRoomy, totalRate }) {
  if (!targets) return { height: 0, draw: () => null };
  const listed = (fleet.targets ?? []).filter((target) => (target.region ?? "") === targets.region);
  const hasRows = isRoomy && listed.length === regionHealth(targets).total && listed.length <= MAX_ROWS;
  const shareOf = (some) => some.requestsPerSecond / totalRate || 0;
  const rows = hasRows && listed.map((it) => ({ ...it, lines: wrapped(shortUrl(it.url), width - MARK - SHARE) }));
  const content = hasRows ? rows.map((it, at) => row(it, sumOf(rows.slice(0, at), heightOf), shareOf(it), width))
    : together(targets, shareOf(targets), width, isRoomy);
  return {
    height: hasRows ? sumOf(rows, heightOf) : BAR_HEIGHT + (isRoomy ? 16 : 0),
    draw: (x, y) => svg("g", { class: "shelf", "data-key": `targets ${targets.region}`,
      transform: `translate(${x - width / 2} ${y})` }, content),
  };
}

const heightOf = ({ lines }) => ROW + (lines.length - 1) * LINE;

function row(target, top, share, width) {
  const height = heightOf(target) - 3;
  const { tone, text } = targetStyle(target);
  const isDown = target.state === "unreachable";
  return svg("a", { href: urlOf("targets", target.url), class: `is-${tone}`, "data-key": target.url,
    transform: `translate(0 ${top})` },
  svg("title", {}, `${shortUrl(target.url)}: ${targetReason(target)}; ${percent(share)} of the requests`),
  svg("rect", { class: "ground", width, height, rx: 4 }),
  !isDown && svg("rect", { class: "share", width: width * share, height, rx: 4 }),
  svg("path", { class: `glyph ${tone}`, d: MARKS[tone], transform: "translate(10 9.5)" }),
  target.lines.map((line, at) => svg("text", { class: "start", x: MARK, y: 14 + at * LINE }, line)),
  svg("text", { class: isDown ? "end bad" : "end off", x: width - 6, y: 14 }, isDown ? text : wholePercent(share)));
}

const wholePercent = (share) => percent(share > 0 ? Math.max(0.01, Math.round(share * 100) / 100) : 0);

/** A bar with a segment for each state. One target among hundreds stays visible. */
function together(targets, share, width, isRoomy) {
  const { total, worst } = regionHealth(targets);
  const parts = [...TARGET_STATES].filter(([word]) => targets.states[word] > 0)
    .map(([word, style]) => ({ ...style, all: targets.states[word], length: Math.max(targets.states[word], total / 12) }));
  const scale = width / sumOf(parts, (part) => part.length);
  const size = plural(total, "target");
  const unhealthy = worst && `${count(worst.targets)}${isRoomy ? ` of ${size}` : ""} ${worst.text}`;
  return svg("a", { class: "together", href: regionTargetsUrl(targets.region) },
    svg("title", {}, `Targets in ${regionName(targets.region)}: `
      + `${parts.map((part) => `${count(part.all)} ${part.text}`).join(", ")}; ${percent(share)} of the requests`),
    svg("rect", { class: "clear", width, height: BAR_HEIGHT }),
    parts.map((part, at) => svg("rect", { class: `glyph ${part.tone}`, height: BAR, width: part.length * scale,
      x: sumOf(parts.slice(0, at), (it) => it.length) * scale })),
    svg("text", { class: worst?.tone ?? "off", x: width / 2, y: BAR + 14 }, unhealthy || size),
    isRoomy && svg("text", { class: "off", x: width / 2, y: BAR + 30 }, `${percent(share)} of the requests`));
}
