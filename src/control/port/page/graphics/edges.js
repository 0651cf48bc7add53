// The lines in the picture of the fleet: neighbour links, feeds, and requests between regions.

import { conditionOf, isAbsent } from "../base/conditions.js";
import { svg } from "../base/dom.js";
import { count, duration, isKnown, percent, regionName, visible } from "../base/format.js";
import { FAILING_SHARE } from "../base/tables.js";
import { distance } from "./layout.js";
import { distancesOf } from "./order.js";

/** Requests to another region are drawn from this share of a region's requests on. */
const MIN_FLOW_SHARE = 0.02;
const MAX_FLOWS = 10;
/** A region is linked to at most this many others, those in which it has the most neighbours. */
const MAX_REGION_LINKS = 3;
/** How far an arrow bends, as a part of its length. Those of both directions stay apart. */
const BEND = 0.16;
/** Among more regions, it would be unclear to which two a round trip belongs. */
export const MAX_LABELLED_REGIONS = 6;
/** The room that a label needs. */
const LABEL = { x: 72, y: 18 };

/** The neighbour whose arrow leads to each fed node. Neighbours take turns, but the arrow stays. */
let reporters = new Map();

/** The links between neighbours are faint, except for those of the `chosen` one and during a `spread`. */
export function edges(regions, fleet, { chosen, spread }) {
  const drawn = new Map(regions.flatMap((region) => region.drawn).map((node) => [node.name, node]));
  const arrows = flowArrows(regions, fleet);
  const links = [...nodeLinks(drawn), ...regionLinks(regions)];
  const lines = (some) => some.map(({ from, to }) => `M${xy(from)}L${xy(to)}`).join("");
  return svg("g", { class: "edges" },
    svg("path", { class: spread ? "neighbours spreading" : "neighbours", "data-key": `links ${spread}`,
      d: lines(links) }),
    svg("path", { class: "neighbours chosen", d: lines(links.filter(({ ends }) => ends.includes(chosen))) }),
    svg("g", {}, arrows.map((one) => one.drawing)),
    svg("g", {}, feedArrows(drawn)),
    svg("g", {}, apart([...arrows, ...roundTripLabels(regions, fleet)], regions)
      .map(({ x, y, text, tone }) => [
        svg("rect", { x: x - LABEL.x / 2, y: y - LABEL.y / 2, width: LABEL.x, height: LABEL.y, rx: 9 }),
        svg("text", { class: tone, x, y: y + 4 }, text),
      ])));
}

const xy = ({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`;

/** The point that is `ahead` pixels from `from` towards `to`, and `aside` pixels beside that line. */
function towards(from, to, ahead, aside = 0) {
  const x = (to.x - from.x) / (distance(from, to) || 1);
  const y = (to.y - from.y) / (distance(from, to) || 1);
  return { x: from.x + ahead * x + aside * y, y: from.y + ahead * y - aside * x };
}

const halfway = (from, to, aside) => towards(from, to, distance(from, to) / 2, aside);

function nodeLinks(drawn) {
  const isRunning = (node) => node && !isAbsent(conditionOf(node));
  return [...drawn.values()].flatMap((node) =>
    (node.neighbours ?? []).map((one) => drawn.get(one)).filter(isRunning)
      .map((other) => ({ from: node, to: other, ends: [`node ${node.name}`, `node ${other.name}`] })));
}

/** One line stands for all links of a collapsed region with another region. */
function regionLinks(regions) {
  return regions.flatMap((from) => regions
    .filter((to) => to !== from && from.links?.[to.name] > 0 && !(from.drawn[0] && to.drawn[0]))
    .sort((one, other) => from.links[other.name] - from.links[one.name])
    .slice(0, MAX_REGION_LINKS)
    .map((to) => ({ from: towards(from, to, from.radius), to: towards(to, from, to.radius),
      ends: [`region ${from.name}`, `region ${to.name}`] })));
}

/** A bent arrow that keeps `gap` pixels from both points, and the place of its label. */
function arrow(from, to, { gap, width, kind, title, bend = BEND }) {
  const control = halfway(from, to, bend * distance(from, to));
  const start = towards(from, control, gap);
  const tip = towards(to, control, gap);
  const base = (aside) => towards(tip, control, 7 + width, aside * (3 + width));
  const drawing = svg("g", { class: kind, "data-key": `${from.name} to ${to.name}` },
    svg("title", {}, title),
    svg("path", { d: `M${xy(start)}Q${xy(control)} ${xy(base(0))}`, "stroke-width": width }),
    svg("path", { class: "tip", d: `M${xy(tip)}L${xy(base(1))}L${xy(base(-1))}Z` }));
  return { drawing, ...halfway(halfway(start, tip), control) };
}

/** Two arrows that meet at the region in the middle. The label is on the second one. */
function detourArrow([from, through, to], style) {
  const title = `${style.title}, through ${regionName(through.name)}`;
  const legs = [[from, through], [through, to]].map(([start, end]) =>
    arrow(start, end, { ...style, title, kind: `${style.kind} detour`, bend: 2 * BEND }));
  const key = `detour from ${from.name} to ${to.name}`;
  return { ...legs[1], drawing: svg("g", { "data-key": key }, legs.map((leg) => leg.drawing)) };
}

function feedArrows(drawn) {
  const fed = [...drawn.values()].filter((node) => conditionOf(node) === "fed" && drawn.has(node.fedBy));
  const isLive = (node) => drawn.get(node)?.state === "live";
  reporters = new Map(fed.map((node) => [node.name, [reporters.get(node.name)].find(isLive) ?? node.fedBy]));
  return [...reporters].map(([node, by]) => arrow(drawn.get(by), drawn.get(node),
    { gap: 11, width: 2, kind: "feed", title: `${visible(by)} reports for ${visible(node)}` }).drawing);
}

/** The largest flows, with failing ones first. The width shows the share of the region's requests. */
function flowArrows(regions, fleet) {
  const byName = new Map(regions.map((region) => [region.name, region]));
  const flows = (fleet.regionFlows ?? [])
    .filter(({ from, to }) => from !== to && byName.has(from) && byName.has(to))
    .map((flow) => ({ ...flow, fails: flow.failedShare >= FAILING_SHARE,
      share: Math.min(1, flow.requestsPerSecond / byName.get(flow.from).requestsPerSecond) }))
    .filter((flow) => flow.share >= MIN_FLOW_SHARE)
    .sort((one, other) => other.fails - one.fails || other.requestsPerSecond - one.requestsPerSecond);
  return flows.slice(0, MAX_FLOWS).map(({ from, to, share, fails, requestsPerSecond, failedShare }) => {
    const text = `${count(requestsPerSecond)} req/s`;
    const title = `${regionName(from)} to ${regionName(to)}: ${text}, ${percent(failedShare)} failed`;
    const style = { gap: regions[0].radius + 3, width: 1.5 + 5 * share, title,
      kind: fails ? "traffic bad" : "traffic" };
    const detour = fleet.detours?.find((one) => one.from === from && one.to === to);
    const drawn = byName.has(detour?.through)
      ? detourArrow([from, detour.through, to].map((name) => byName.get(name)), style)
      : arrow(byName.get(from), byName.get(to), style);
    return { ...drawn, text, tone: fails ? "bad" : "rate" };
  });
}

/** The round trips from each region to its two nearest ones. */
function roundTripLabels(regions, fleet) {
  if (regions.length > MAX_LABELLED_REGIONS) return [];
  const between = distancesOf(fleet);
  return regions.flatMap((from) => regions
    .filter((to) => to !== from && isKnown(between(from.name, to.name)))
    .sort((one, other) => distance(from, one) - distance(from, other))
    .slice(0, 2)
    .map((to) => ({ ...halfway(from, to), text: duration(between(from.name, to.name)), tone: "off" })));
}

/** The labels that cover no region and no earlier label. */
function apart(labels, regions) {
  const taken = regions.flatMap((region) => region.areas);
  return labels.filter(({ x, y }) => {
    const covers = (other) => Math.abs(other.x - x) < (other.box.x + LABEL.x) / 2
      && Math.abs(other.y - y) < (other.box.y + LABEL.y) / 2;
    if (taken.some(covers)) return false;
    taken.push({ x, y, box: LABEL });
    return true;
  });
}
