// The picture of the fleet: regions with their nodes and targets, and the newest revision spreading.
//
// A few regions stand in a line, with arrows on one side and texts on the other. `layout.js` places more
// of them on a map. `shelf.js` draws their targets, and `edges.js` what connects them.

import { conditionLabel, conditionsIn, glyph, isNotReady, styleOf }
  from "../base/conditions.js";
import { h, svg } from "../base/dom.js";
import { abbreviated, count, duration, isKnown, percent, plural, regionName, someOf, sumOf, visible, widthOf, wrapped }
  from "../base/format.js";
import { regionUrl, urlOf } from "../base/routes.js";
import { isTrouble } from "../base/tables.js";
import { regionHealth, regionTargetsUrl, targetsByRegion } from "../base/targets.js";
import { drawnFlows, edges } from "./edges.js";
import { placeRegions } from "./layout.js";
import { distancesOf, regionOrder } from "./order.js";
import { BAR_HEIGHT, LINE, shelf } from "./shelf.js";

/** A region with more nodes is drawn as one ring (`nodes.rs` has the same limit). */
const MAX_DRAWN_NODES = 12;
const MAX_LISTED_NODES = 3;
const MAX_REGIONS_IN_LINE = 5;
/** In a line, regions get the first of these radii that has room for the names of their nodes. */
const RADII = [32, 44, 52, 68];
const MIN_RADIUS = 24;
/** A line stands upright if its shelves would be narrower than this. */
const MIN_SHELF_WIDTH = 170;
const MAX_SHELF_WIDTH = 300;
/** The nodes of a region stand on a circle of this part of its radius. */
const ORBIT = 0.52;
/** The pixels of that circle that a node needs. */
const NODE_ROOM = 19;
/** The two lines beside a region, whose bold name is wider than other texts by this factor. */
const CAPTION = { x: 88, y: 42 };
const BOLD = 1.2;
/** The room for arrows beside a line, for each further region. */
const ARC_ROOM = 26;
const GAP = 12;
/** A revision spreads too quickly to be seen, so it is shown this many times slower. */
const SLOW_MOTION = 8;
const MAX_DELAY_MS = 3_000;

export function picture(fleet, ui) {
  const regions = placed(fleet, ui.pictureSize);
  const width = ui.pictureSize.x;
  const height = Math.max(isInLine(fleet) ? 0 : ui.pictureSize.y,
    ...regions.flatMap((it) => [it.y + it.radius, it.caption.y + captionHeight(it) + it.shelf.height]));
  const view = { fleet, spread: ui.spread };
  const discs = (some) => svg("g", {}, some.map((region) => regionDisc(region, view)));
  return [
    h("div", { class: isInLine(fleet) ? "canvas in-line" : "canvas",
      vars: { regions: regions.length, drawn: `${Math.round(height)}px` } },
      svg("svg", { viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "The fleet" },
        discs(regions.filter((it) => it.drawn.length > 0)),
        edges(regions, fleet, ui),
        // Arrows pass behind the number in a ring.
        discs(regions.filter((it) => it.drawn.length === 0)),
        svg("g", {}, regions.map(regionCaption)),
        svg("g", {}, regions.map((it) => it.shelf.draw(it.caption.x, it.caption.y + captionHeight(it)))),
        svg("g", {}, regions.map((region) => region.drawn.map((node) => nodeMark(node, view)))))),
    pictureLegend(regions, fleet),
  ];
}

/** The names of the regions of nodes and of targets. */
export const drawnRegions = (fleet) => [...new Set([...(fleet.regions ?? []).map((it) => it.name),
  ...targetsByRegion(fleet).map((it) => it.region)])].sort();

export const isInLine = (fleet) => drawnRegions(fleet).length <= MAX_REGIONS_IN_LINE;

/** The regions, each with its centre, the place of its `caption`, its `shelf`, and the nodes that are `drawn`. */
function placed(fleet, size) {
  const targets = new Map(targetsByRegion(fleet).map((some) => [some.region, some]));
  const totalRate = sumOf([...targets.values()], (some) => some.requestsPerSecond);
  const regions = drawnRegions(fleet).map((name) => ({
    name, nodes: 0, ...fleet.regions?.find((one) => one.name === name), targets: targets.get(name),
    listed: (fleet.nodes ?? []).filter((node) => (node.region ?? "") === name),
    shelfOf: (width) => shelf(targets.get(name), fleet, { width, isRoomy: isInLine(fleet), totalRate }),
  }));
  return (isInLine(fleet) ? inLine : onMap)(regions, fleet, size)
    .map((region) => ({ ...region, drawn: drawnNodes(region) }));
}

/** Near regions stand side by side. `arcs` leads from a region to the edge of the room for its arrows. */
function inLine(regions, fleet, size) {
  const order = regionOrder(fleet);
  const step = Math.min(size.x / regions.length, MAX_SHELF_WIDTH + GAP);
  const textRoom = Math.max(MIN_SHELF_WIDTH, nameWidth(regions)) + GAP;
  const isUpright = step < textRoom;
  const room = 4 + (regions.length - 1) * (isUpright ? ARC_ROOM / 2 : ARC_ROOM);
  const radii = RADII.filter((it) => (isUpright ? room + 2 * it + textRoom <= size.x : 3.5 * it <= step));
  const radius = radii.find((it) => regions.every((region) => hasNames(region, it))) ?? radii[1] ?? RADII[0];
  const width = Math.min(MAX_SHELF_WIDTH, (isUpright ? size.x - room - 2 * radius : step) - GAP);
  let top = 0;
  return regions.toSorted((one, other) => order.indexOf(one.name) - order.indexOf(other.name)).map((region, at) => {
    const own = { ...region, at, radius, shelf: region.shelfOf(width), nodeLines: nodeLines(region, radius, width) };
    if (!isUpright) {
      const x = size.x / 2 + (at - (regions.length - 1) / 2) * step;
      return { ...own, x, y: room + radius, arcs: { x: 0, y: -room }, caption: { x, y: room + 2 * radius + 4, width } };
    }
    const caption = { x: room + 2 * radius + GAP + width / 2, y: top, width };
    top += Math.max(2 * radius + 3 * GAP, captionHeight(own) + own.shelf.height + GAP);
    return { ...own, x: room + radius, y: caption.y + radius, arcs: { x: -room, y: 0 }, caption };
  });
}

/** The room of a region depends neither on its nodes nor on its targets, so autoscaling moves nothing. */
function onMap(regions, fleet, size) {
  const fitting = Math.floor(Math.sqrt((size.x * size.y) / regions.length) / 4.2) - 8;
  const radius = Math.max(MIN_RADIUS, Math.min(RADII.at(-1), fitting));
  const box = { x: Math.max(CAPTION.x, 2.4 * radius, Math.min(nameWidth(regions), size.x / 2)),
    y: 2 * radius + CAPTION.y + (regions.some((region) => region.targets) ? BAR_HEIGHT : 0) + 8 };
  return placeRegions(regions.map((region) => region.name), distancesOf(fleet), size, box).map(({ x, y: middle }, at) => {
    const y = middle - box.y / 2 + radius + 8;
    return { ...regions[at], radius, x, y, caption: { x, y: y + radius, width: box.x },
      shelf: regions[at].shelfOf(CAPTION.x - GAP) };
  });
}

const nameWidth = (regions) =>
  Math.min(MAX_SHELF_WIDTH, Math.max(...regions.map((region) => BOLD * widthOf(regionName(region.name)) + 1)));

const captionHeight = (region) => CAPTION.y + LINE * (region.nodeLines?.length ?? 0);

/** Names that do not fit into their region stand in its caption. Of many nodes, only those in trouble do. */
function nodeLines(region, radius, width) {
  if (hasNames(region, radius) && region.listed.length === region.nodes) return [];
  return region.listed.map((node) => ({ name: node.name, tone: styleOf(node.condition).tone }))
    .filter(({ tone }) => isTrouble(tone) || region.nodes <= MAX_LISTED_NODES)
    .slice(0, MAX_LISTED_NODES)
    .flatMap(({ name, tone }) => wrapped(visible(name), width).map((text) => ({ text, tone: isTrouble(tone) && tone })));
}

function hasNames({ listed }, radius) {
  if (listed.length > 1 && radius < RADII[1]) return false;
  const room = listed.length > 2 ? 2 * ORBIT * radius * Math.sin(Math.PI / listed.length) - 4 : 1.7 * radius;
  return listed.every((node) => Math.max(2 * NODE_ROOM, widthOf(visible(node.name))) <= room);
}

function drawnNodes(region) {
  const { listed, radius } = region;
  const room = (2 * Math.PI * ORBIT * radius) / listed.length;
  if (listed.length !== region.nodes || listed.length > MAX_DRAWN_NODES || room < NODE_ROOM) return [];
  const orbit = [0, 0, 0.3][listed.length] ?? ORBIT;
  return listed.toSorted((one, other) => one.name.localeCompare(other.name)).map((node, at) => {
    const angle = (2 * Math.PI * at) / listed.length;
    // Names are on the outer side, away from the lines between the nodes.
    return { ...node, x: region.x + orbit * radius * Math.sin(angle), y: region.y - orbit * radius * Math.cos(angle),
      labelY: hasNames(region, radius) && (orbit > 0 && Math.cos(angle) > 0.1 ? -11 : 20) };
  });
}

function regionDisc(region, view) {
  const counts = conditionsIn(region);
  const about = counts.map(([condition, nodes]) => `${count(nodes)} ${styleOf(condition).text}`);
  const kinds = ["disc", regionSummary(region)[0] === "bad" && "failing", region.drained && "drained"];
  return svg("a", { href: region.nodes > 0 ? regionUrl(region.name) : regionTargetsUrl(region.name),
    "data-key": `region ${region.name}`, transform: `translate(${region.x} ${region.y})` },
  svg("title", {}, `${regionName(region.name)}: ${about.join(", ") || "only targets"}`),
  svg("circle", { class: kinds.filter(Boolean).join(" "), r: region.radius }),
  region.nodes > region.drawn.length && collapsed(region, counts, view));
}

/** A ring with a segment for each condition, around a circle that fills as the revision spreads. */
function collapsed({ radius, nodes, current = nodes }, counts, { spread }) {
  // One node among hundreds stays visible.
  const lengths = counts.map(([, some]) => Math.max(some, nodes / 16));
  const total = sumOf(lengths, Number);
  return [
    svg("circle", { class: "current", r: 0.6 * radius * Math.sqrt(current / nodes) }),
    counts.map(([condition], at) => svg("circle", {
      class: `segment ${styleOf(condition).tone}`, r: 0.76 * radius, "stroke-width": 0.18 * radius,
      pathLength: total, "stroke-dasharray": `${lengths[at]} ${total}`,
      "stroke-dashoffset": -sumOf(lengths.slice(0, at), Number),
    })),
    svg("text", { class: "strong", y: 5 }, count(nodes)),
    spread && current > 0 && svg("circle", { class: "ripple", "data-key": spread, r: radius / 2.5 }),
  ];
}

function regionCaption(region, at, all) {
  const [tone, text] = regionSummary(region);
  const { x, y, width } = region.caption;
  return svg("g", { class: "caption" },
    svg("text", { class: "strong", x, y: y + 16 }, abbreviated(all.map((it) => regionName(it.name)), width / BOLD)[at]),
    svg("text", { class: tone, x, y: y + 32 }, text),
    region.nodeLines?.map((line, row) => svg("text", { class: line.tone, x, y: y + 33 + (row + 1) * LINE }, line.text)));
}

function regionSummary(region) {
  if (region.failing) return ["bad", `${percent(region.failedShare)} failed`];
  const { total, worst } = regionHealth(region.targets ?? { states: {} });
  if (worst?.tone === "bad" && worst.targets === total) return ["bad", `targets ${worst.text}`];
  if (region.nodes === 0) return ["off", "only targets"];
  if (region.drained) return ["off", "drained"];
  if (isNotReady(region)) return ["warn", "not ready"];
  if (region.trafficUnknown) return ["warn", "traffic unknown"];
  return ["off", `${count(region.requestsPerSecond)} req/s`];
}

function nodeMark(node, { fleet, spread }) {
  const condition = node.condition;
  const isWaiting = node.revision < fleet.position?.revision && isKnown(node.revision);
  const arrives = spread && node.arrival;
  const delay = Math.min(MAX_DELAY_MS, SLOW_MOTION * (node.arrival?.afterMs ?? 0));
  const revision = isKnown(node.revision) ? `, revision ${node.revision}` : "";
  return svg("a", { href: urlOf("nodes", node.name), "data-key": `node ${node.name}`,
    class: isWaiting && condition === "live" ? "node waiting" : "node",
    transform: `translate(${node.x} ${node.y})` },
  svg("title", {}, `${visible(node.name)}: ${legendText(condition, fleet)}${revision}`),
  svg("circle", { class: "ground", r: 10 }),
  svg("g", { "data-key": `mark ${spread}`, class: arrives && "arrives", vars: { delay: `${delay}ms` } },
    glyph(condition),
    arrives && svg("circle", { class: node.arrival.byStream ? "ripple" : "ripple warn", r: 8 })),
  node.labelY && svg("text", { y: node.labelY }, visible(node.name)));
}

const legendText = (condition, fleet) =>
  (condition === "live" && !fleet.detached ? "fed by the stream" : styleOf(condition).text);

function pictureLegend(regions, fleet) {
  const all = regions.flatMap(conditionsIn);
  const flows = drawnFlows(regions, fleet).map((flow) => flow.text);
  const sample = (kind, text) => h("span", {}, svg("svg", { width: 20, height: 12,
    "aria-hidden": "true" }, svg("path", { class: kind, d: "M0 6H20" })), text);
  return h("div", { class: "key" },
    [...new Set(all.map(([condition]) => condition))].map((condition) => conditionLabel(condition,
      `${legendText(condition, fleet)}: ${count(sumOf(all, ([it, nodes]) => it === condition && nodes))}`)),
    regions.some((region) => region.targets) && h("span", {},
      svg("svg", { class: "shelf", width: 20, height: 12, "aria-hidden": "true" },
        svg("rect", { class: "ground", width: 20, height: 12, rx: 3 }),
        svg("rect", { class: "share", width: 11, height: 12, rx: 3 })),
      `targets${fleet.rulesTotal > fleet.rules?.length ? " of active rules" : ""}, with their share`),
    fleet.nodesTotal > 1 && sample("neighbours", "neighbours"),
    flows.length > 0 && sample("traffic", someOf(flows, 3)),
    fleet.detours?.length > 0 && sample("traffic detour", "detour through a third region"));
}

/** How far the newest revision has come, in words. */
export function spreadSummary(fleet) {
  const revision = fleet.position?.revision;
  if (fleet.detached) return "What this node and its neighbours know";
  if (!revision || !isKnown(fleet.regions?.[0]?.current)) return null;
  const { afterMs } = fleet.changes?.find((change) => change.revision === revision) ?? {};
  return [
    `Revision ${revision} has reached ${count(sumOf(fleet.regions, (region) => region.current))} of `
      + `${plural(fleet.nodesTotal, "node")}${isKnown(afterMs) ? ` in ${duration(afterMs)}` : ""} `,
    h("button", { "data-do": "replay", title: "Shows it again in slow motion" }, "Replay"),
  ];
}
