// The lines in the picture of the fleet: neighbour links, feeds, and requests between regions.

import { isAbsent } from "../base/conditions.js";
import { svg } from "../base/dom.js";
import { count, duration, isKnown, percent, regionName, visible } from "../base/format.js";
import { distance } from "./layout.js";
import { distancesOf } from "./order.js";

/** Requests to another region are drawn from this share of a region's requests on. */
const MIN_FLOW_SHARE = 0.02;
const MAX_FLOWS = 10;
/** A region is linked to at most this many others, those in which it has the most neighbours. */
const MAX_REGION_LINKS = 3;
/** How far an arrow bends, as a part of its length. Those of both directions stay apart. */
const BEND = 0.16;
/** The angle from the top of a region at which its innermost arc begins. */
const MAX_TILT = 0.9;
/** The room that a label needs. */
const LABEL = { x: 52, y: 18 };

/** The neighbour whose arrow leads to each fed node. Neighbours take turns, but the arrow stays. */
let reporters = new Map();

/** The links between neighbours are faint, except for those of the `chosen` one and during a `spread`. */
export function edges(regions, fleet, { chosen, spread }) {
  const drawn = new Map(regions.flatMap((region) => region.drawn).map((node) => [node.name, node]));
  const links = [...nodeLinks(drawn), ...regionLinks(regions)];
  const lines = (some) => some.map(({ from, to }) => `M${xy(from)}L${xy(to)}`).join("");
  return svg("g", { class: "edges" },
    svg("path", { class: spread ? "neighbours spreading" : "neighbours", "data-key": `links ${spread}`,
      d: lines(links) }),
    svg("path", { class: "neighbours chosen", d: lines(links.filter(({ ends }) => ends.includes(chosen))) }),
    svg("g", {}, flowArrows(regions, fleet)),
    svg("g", {}, feedArrows(drawn, regions)),
    svg("g", {}, regions[0]?.arcs && roundTrips(regions, fleet)));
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
  const isRunning = (node) => node && !isAbsent(node.condition);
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

/** An arrow between two nodes, or between two of these regions. Each `lane` has its own curve. */
function arrow(from, to, { regions, width, kind, title, lane = 0 }) {
  const [start, first, second, tip] = from.arcs ? arc(from, to, lane, regions.length) : bend(from, to, lane);
  const base = (aside) => towards(tip, second, 7 + width, aside * (3 + width));
  return svg("g", { class: kind, "data-key": `${from.name} to ${to.name}` },
    svg("title", {}, title),
    svg("path", { d: `M${xy(start)}C${xy(first)} ${xy(second)} ${xy(base(0))}`, "stroke-width": width }),
    svg("path", { class: "tip", d: `M${xy(tip)}L${xy(base(1))}L${xy(base(-1))}Z` }));
}

/** The four points of a Bézier curve. */
function bend(from, to, lane) {
  const control = halfway(from, to, (1 + 2 * lane) * BEND * distance(from, to));
  const [start, tip] = [from, to].map((end) => towards(end, control, (end.radius ?? 8) + 3));
  return [start, halfway(start, control), halfway(control, tip), tip];
}

/** The same beside a line of regions. A longer arc begins further out and runs around the shorter ones. */
function arc(from, to, lane, regions) {
  const level = (2 * Math.abs(from.at - to.at) - (from.at < to.at ? 2 : 1) + lane) / (2 * regions - 2.5);
  const room = Math.hypot(from.arcs.x, from.arcs.y);
  const out = ({ x, y }, length) => ({ x: x + (length * from.arcs.x) / room, y: y + (length * from.arcs.y) / room });
  const tilt = MAX_TILT * (1 - 1.4 * level);
  const [along, height] = [Math.sin(tilt), Math.cos(tilt)].map((part) => part * (from.radius + 3));
  const [start, tip] = [towards(from, to, along), towards(to, from, along)].map((end) => out(end, height));
  const rise = 1.33 * (from.radius + (1.2 * level - 0.1) * room - height);
  const reach = distance(start, tip) / 6;
  return [start, out(towards(start, tip, reach), rise), out(towards(tip, start, reach), rise), tip];
}

/** Two arrows that meet at the region in the middle. */
function detourArrow([from, through, to], style) {
  const title = `${style.title}, through ${regionName(through.name)}`;
  return svg("g", { "data-key": `detour from ${from.name} to ${to.name}` }, [[from, through], [through, to]]
    .map(([start, end]) => arrow(start, end, { ...style, title, kind: `${style.kind} detour`, lane: 0.5 })));
}

function feedArrows(drawn, regions) {
  const fed = [...drawn.values()].filter((node) => node.condition === "fed" && drawn.has(node.fedBy));
  const isLive = (node) => drawn.get(node)?.state === "live";
  reporters = new Map(fed.map((node) => [node.name, [reporters.get(node.name)].find(isLive) ?? node.fedBy]));
  return [...reporters].map(([node, by]) => {
    const nodes = [drawn.get(by), drawn.get(node)];
    const homes = nodes.map((one) => regions.find((region) => region.drawn.includes(one)));
    return arrow(...(homes[0] === homes[1] ? nodes : homes),
      { regions, width: 2, lane: 0.5, kind: "feed", title: `${visible(by)} reports for ${visible(node)}` });
  });
}

/** The largest flows, with failing ones first. */
export function drawnFlows(regions, fleet) {
  const byName = new Map(regions.map((region) => [region.name, region]));
  return (fleet.regionFlows ?? [])
    .filter(({ from, to }) => from !== to && byName.has(from) && byName.has(to))
    .map((flow) => ({ ...flow, fails: Boolean(flow.failing),
      text: `${regionName(flow.from)} to ${regionName(flow.to)}: ${count(flow.requestsPerSecond)} req/s`,
      share: Math.min(1, flow.requestsPerSecond / byName.get(flow.from).requestsPerSecond) }))
    .filter((flow) => flow.share >= MIN_FLOW_SHARE)
    .sort((one, other) => other.fails - one.fails || other.requestsPerSecond - one.requestsPerSecond)
    .slice(0, MAX_FLOWS);
}

/** The width of an arrow shows its share of the region's requests. */
function flowArrows(regions, fleet) {
  const byName = new Map(regions.map((region) => [region.name, region]));
  return drawnFlows(regions, fleet).map(({ from, to, share, fails, text, failedShare }) => {
    const style = { regions, width: 1.5 + 3.5 * share, title: `${text}, ${percent(failedShare)} failed`,
      kind: fails ? "traffic bad" : "traffic" };
    const detour = fleet.detours?.find((one) => one.from === from && one.to === to);
    return byName.has(detour?.through)
      ? detourArrow([from, detour.through, to].map((name) => byName.get(name)), style)
      : arrow(byName.get(from), byName.get(to), style);
  });
}

/** The round trip between each two regions that stand side by side. */
function roundTrips(regions, fleet) {
  const between = distancesOf(fleet);
  return regions.slice(1).map((to, at) => {
    const rtt = between(regions[at].name, to.name);
    const { x, y } = halfway(regions[at], to);
    return isKnown(rtt) && [
      svg("rect", { x: x - LABEL.x / 2, y: y - LABEL.y / 2, width: LABEL.x, height: LABEL.y, rx: 9 }),
      svg("text", { class: "off", x, y: y + 4 }, duration(rtt)),
    ];
  });
}
