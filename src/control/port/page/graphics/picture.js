// The picture of the fleet: regions with their nodes and targets, and the newest revision spreading.
//
// `layout.js` places the regions, `shelf.js` draws their targets, and `edges.js` what connects them. The
// room of a region depends neither on its nodes nor on its targets, so autoscaling moves nothing.

import { conditionLabel, conditionOf, conditionsIn, glyph, isNotReady, styleOf }
  from "../base/conditions.js";
import { h, svg } from "../base/dom.js";
import { abbreviated, count, duration, isKnown, percent, plural, regionName, sumOf, visible }
  from "../base/format.js";
import { regionUrl, urlOf } from "../base/routes.js";
import { FAILING_SHARE } from "../base/tables.js";
import { regionHealth, regionTargetsUrl, targetsByRegion } from "../base/targets.js";
import { edges, MAX_LABELLED_REGIONS } from "./edges.js";
import { placeRegions } from "./layout.js";
import { distancesOf } from "./order.js";
import { SHELF, shelf } from "./shelf.js";

/** A region with more nodes is drawn as one ring (`nodes.rs` has the same limit). */
const MAX_DRAWN_NODES = 12;
const MIN_RADIUS = 24;
const MAX_RADIUS = 68;
/** A shelf grows up to this width where there is room. */
const MAX_SHELF_WIDTH = 220;
/** The nodes of a region stand on a circle of this part of its radius. */
const ORBIT = 0.56;
/** The pixels of that circle that a node needs, without and with its name. */
const NODE_ROOM = 19;
const NAMED_NODE_ROOM = 56;
/** The two lines beside a region. */
const CAPTION = { x: 88, y: 42 };
/** A revision spreads too quickly to be seen, so it is shown this many times slower. */
const SLOW_MOTION = 8;
const MAX_DELAY_MS = 3_000;

export function picture(fleet, ui) {
  const regions = placed(fleet, ui.pictureSize);
  const width = ui.pictureSize.x;
  const height = Math.max(ui.pictureSize.y, ...regions.map((it) => it.centre.y + it.box.y / 2));
  const view = { fleet, spread: ui.spread };
  return [
    h("div", { class: "canvas", vars: { regions: regions.length, drawn: `${Math.round(height)}px` } },
      svg("svg", { viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "The fleet" },
        svg("g", {}, regions.map((region) => regionDisc(region, view))),
        edges(regions, fleet, ui),
        svg("g", {}, regions.map(regionCaption)),
        svg("g", {}, regions.map((region) => region.shelf.draw(region.x, region.captionY + CAPTION.y))),
        svg("g", {}, regions.map((region) => region.drawn.map((node) => nodeMark(node, view)))))),
    pictureLegend(regions, fleet),
  ];
}

/** The names of the regions of nodes and of targets. */
export const drawnRegions = (fleet) => [...new Set([...(fleet.regions ?? []).map((it) => it.name),
  ...targetsByRegion(fleet).map((it) => it.region)])].sort();

/** The regions, each with its place and the nodes that are `drawn`. */
function placed(fleet, size) {
  const targets = new Map(targetsByRegion(fleet).map((some) => [some.region, some]));
  const names = drawnRegions(fleet);
  if (names.length === 0) return [];
  const { radius, box, ...room } = sizes(names.length, size, targets.size > 0);
  const centres = placeRegions(names, distancesOf(fleet), size, box);
  const totalRate = sumOf([...targets.values()], (some) => some.requestsPerSecond);
  return names.map((regionId, at) => {
    const known = fleet.regions?.find((one) => one.name === regionId) ?? { name: regionId, nodes: 0 };
    const own = shelf(targets.get(regionId), fleet, { ...room, totalRate });
    // The caption and the shelf are on the outer side, away from the lines to other regions.
    const centre = centres[at];
    const isAbove = room.isRoomy && centre.y < Math.max(...centres.map((it) => it.y)) - box.y / 3;
    const y = centre.y + (isAbove ? 1 : -1) * (box.y / 2 - radius - 8);
    const captionY = isAbove ? y - radius - own.height - CAPTION.y - 2 : y + radius;
    const areas = [{ x: centre.x, y, box: { x: 2 * radius, y: 2 * radius } },
      { x: centre.x, y: captionY + (CAPTION.y + own.height) / 2, box: { x: box.x, y: CAPTION.y + own.height } }];
    const region = { ...known, radius, box, centre, x: centre.x, y, captionY, areas, shelf: own,
      targets: targets.get(regionId) };
    return { ...region, drawn: drawnNodes(region, fleet) };
  });
}

/** The `radius` of a region, its `box`, and the `width` of its shelf, which has rows if it `isRoomy`. */
function sizes(regions, size, hasTargets) {
  const isRoomy = regions <= MAX_LABELLED_REGIONS;
  const fitting = Math.floor(Math.sqrt((size.x * size.y) / regions) / 4.2) - 8;
  const shelfY = hasTargets ? (isRoomy ? SHELF.y : SHELF.crowdedY) : 0;
  const highest = (size.y - CAPTION.y - shelfY - 8) / 2;
  const radius = Math.max(MIN_RADIUS, Math.min(MAX_RADIUS, fitting, highest));
  const width = isRoomy && hasTargets ? Math.max(SHELF.x, Math.min(MAX_SHELF_WIDTH, size.x / regions / 1.4))
    : CAPTION.x - 12;
  const box = { x: Math.max(CAPTION.x, 2.4 * radius, width + 6), y: 2 * radius + CAPTION.y + shelfY + 8 };
  return { radius, box, width, isRoomy };
}

function drawnNodes(region, fleet) {
  const listed = (fleet.nodes ?? []).filter((node) => (node.region ?? "") === region.name);
  const room = (2 * Math.PI * ORBIT * region.radius) / listed.length;
  if (listed.length !== region.nodes || listed.length > MAX_DRAWN_NODES || room < NODE_ROOM) return [];
  listed.sort((one, other) => one.name.localeCompare(other.name));
  const orbit = listed.length > 1 ? ORBIT * region.radius : 0;
  const hasNames = room >= NAMED_NODE_ROOM && region.radius >= 2 * MIN_RADIUS;
  return listed.map((node, at) => ({
    ...node,
    x: region.x + orbit * Math.sin((2 * Math.PI * at) / listed.length),
    y: region.y - orbit * Math.cos((2 * Math.PI * at) / listed.length) - (hasNames ? 4 : 0),
    label: hasNames && abbreviated(visible(node.name), Math.min(room * 0.8, 1.4 * region.radius)),
  }));
}

function regionDisc(region, view) {
  const counts = conditionsIn(region, view.fleet);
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

function regionCaption(region) {
  const [tone, text] = regionSummary(region);
  const y = region.captionY;
  return svg("g", { class: "caption" },
    svg("text", { class: "strong", x: region.x, y: y + 16 },
      abbreviated(regionName(region.name), region.box.x)),
    svg("text", { class: tone, x: region.x, y: y + 32 }, text));
}

function regionSummary(region) {
  if (region.failedShare >= FAILING_SHARE) return ["bad", `${percent(region.failedShare)} failed`];
  const { total, worst } = regionHealth(region.targets ?? { states: {} });
  if (worst?.tone === "bad" && worst.targets === total) return ["bad", `targets ${worst.text}`];
  if (region.nodes === 0) return ["off", "only targets"];
  if (region.drained) return ["off", "drained"];
  if (isNotReady(region)) return ["warn", "not ready"];
  if (region.trafficUnknown) return ["warn", "traffic unknown"];
  return ["off", `${count(region.requestsPerSecond)} req/s`];
}

function nodeMark(node, { fleet, spread }) {
  const condition = conditionOf(node);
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
  node.label && svg("text", { y: 22 }, node.label));
}

const legendText = (condition, fleet) =>
  (condition === "live" && !fleet.detached ? "fed by the stream" : styleOf(condition).text);

function pictureLegend(regions, fleet) {
  const all = regions.flatMap((region) => conditionsIn(region, fleet));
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
    regions.length > 1 && sample("traffic", "requests to another region"),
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
