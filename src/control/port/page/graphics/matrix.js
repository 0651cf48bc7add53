// Where traffic goes: node regions across, targets down, and the distances between regions.
//
// Both are in the same order, so traffic that stays close forms a diagonal. With many targets a row
// is a region of targets, which opens; troubled targets always have their own row.

import { h, name } from "../base/dom.js";
import { count, duration, isKnown, percent, plural, regionName, shortUrl, UNKNOWN, visible }
  from "../base/format.js";
import { targetLink, targetStyle } from "../base/targets.js";
import { distancesOf, regionOrder } from "./order.js";

/** More targets than these are grouped by region. */
const SINGLE = 16;
/** More regions than these have narrow columns, with the distances in the empty cells. */
const WIDE = 8;

export function matrix(fleet, ui) {
  const order = regionOrder(fleet);
  const byName = new Map((fleet.regions ?? []).map((region) => [region.name, region]));
  const regions = order.filter((one) => byName.has(one)).map((one) => byName.get(one));
  const targets = (fleet.targets ?? []).map((target, index) => ({ ...target, index }));
  if (regions.length === 0 || targets.length === 0) return [];
  const isWide = regions.length <= WIDE;
  const between = distancesOf(fleet);
  const view = { regions, isWide, between, flows: flowsOf(fleet), ui };
  const groups = order.map((region) =>
    ({ region, targets: targets.filter((target) => (target.region ?? "") === region) }));
  return [
    h("div", { class: isWide ? "maps" : "maps many" },
      h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Traffic" },
        traffic(groups.filter((group) => group.targets.length > 0), targets.length, view)),
      isWide && fleet.distances?.length > 0 ? distances(regions, between) : null),
  ];
}

/** The flows from a region to a target, by `target region`. */
function flowsOf(fleet) {
  const flows = new Map();
  for (const flow of fleet.flows ?? []) flows.set(`${flow.target} ${flow.region}`, flow);
  return flows;
}

function traffic(groups, total, view) {
  const { regions, isWide } = view;
  const isGrouped = total > SINGLE;
  const hint = isWide ? "" : ". Without traffic: the round trip between the regions, in grey";
  return h("table", { class: "map", vars: { regions: regions.length } },
    h("caption", {}, "Share of each region’s requests that a target gets, and its latency "
      + `from there${isWide ? "" : " in ms"}${hint}`),
    h("thead", {}, h("tr", {},
      h("th", { scope: "col", class: "to" }, isGrouped ? "to targets in" : "to target"),
      h("th", { scope: "col", class: "number total" }, "req/s"),
      regions.map((region) => h("th", { scope: "col", class: "from" },
        h("bdi", { title: regionName(region.name) }, regionName(region.name)),
        h("small", {}, region.trafficUnknown ? "unknown" : count(region.requestsPerSecond),
          isWide && region.drained ? ", drained" : ""))))),
    h("tbody", {}, groups.flatMap((group) =>
      (isGrouped ? groupRows(group, view) : singleRows(group, view)))));
}

function singleRows({ region, targets }, view) {
  return targets.map((target, at) => targetRow(target, view, {
    class: at === 0 ? "first" : null, place: regionName(region),
  }));
}

function groupRows({ region, targets }, view) {
  const open = `targets ${region}`;
  const isOpen = view.ui.open.get(open) ?? false;
  const rate = targets.reduce((sum, target) => sum + (target.requestsPerSecond ?? 0), 0);
  const listed = isOpen ? targets : targets.filter((target) => target.state !== "ok");
  return [
    h("tr", { class: "first", "data-key": open },
      h("th", { scope: "row", class: "to" },
        h("button", { class: "group", "data-do": "toggle", "data-open": open,
          "aria-expanded": String(isOpen) },
        h("b", {}, name(regionName(region))), " ", h("small", {}, plural(targets.length,
          "target")))),
      h("td", { class: "number total" }, count(rate)),
      view.regions.map((from) => cell(together(targets, from, view), from, region, view))),
    listed.map((target) => targetRow(target, view, { class: "within" })),
  ];
}

/** All flows from a region to these targets as one. */
function together(targets, from, { flows }) {
  return mergedFlows(targets.map((target) => flows.get(`${target.index} ${from.name}`)).filter(Boolean));
}

export function mergedFlows(all) {
  if (all.length < 2) return all[0];
  const sum = (key) => all.reduce((total, flow) => total + (flow[key] ?? 0), 0);
  const rate = sum("requestsPerSecond");
  const mean = (key) => {
    const known = all.filter((flow) => isKnown(flow[key]));
    const weight = known.reduce((total, flow) => total + flow.requestsPerSecond, 0);
    return weight > 0 ? known.reduce((total, flow) =>
      total + flow[key] * flow.requestsPerSecond, 0) / weight : undefined;
  };
  return { share: sum("share"), requestsPerSecond: rate, failedShare: mean("failedShare"),
    failing: all.some((flow) => flow.failing), latencyMs: mean("latencyMs") };
}

function targetRow(target, view, { class: kind, place }) {
  const state = target.state !== "ok" && targetStyle(target).tone;
  return h("tr", { class: kind, "data-key": `target ${target.url}` },
    h("th", { scope: "row", class: "to" },
      h("span", { class: "url", title: visible(target.url) }, targetLink(target.url),
        place ? h("small", {}, ` ${place}`) : null),
      state ? h("span", { class: `state ${state}`, title: visible(target.detail) },
        visible(target.detail || target.state)) : null),
    h("td", { class: "number total" }, count(target.requestsPerSecond)),
    view.regions.map((from) => cell(view.flows.get(`${target.index} ${from.name}`), from,
      target.region ?? "", view, target)));
}

function cell(flow, from, region, { isWide, between }, target) {
  const rtt = between(from.name, region);
  const to = target ? shortUrl(target.url) : `targets in ${regionName(region)}`;
  const away = isKnown(rtt) && from.name !== region ? `, round trip ${duration(rtt)}` : "";
  if (!(flow?.share > 0 || flow?.requestsPerSecond > 0)) {
    const title = `${regionName(from.name)} to ${to}: no traffic${away}`;
    return h("td", { class: "none", title }, !isWide && !target && away ? bareMs(rtt) : "");
  }
  const fails = Boolean(flow.failing);
  const p99 = isKnown(flow.p99Ms) ? `, p99 ${duration(flow.p99Ms)}` : "";
  const title = `${regionName(from.name)} to ${to}: ${count(flow.requestsPerSecond)} requests/s, `
    + `${percent(flow.failedShare)} failed, latency ${duration(flow.latencyMs)}${p99}${away}`;
  const kind = target?.state === "slow" ? "flow slow" : "flow";
  return h("td", { class: fails ? "flow failing" : kind, vars: { share: (flow.share ?? 0).toFixed(3) }, title },
    h("b", {}, isWide ? percent(flow.share) : `${Math.max(1, Math.round(flow.share * 100))}%`),
    isKnown(flow.latencyMs) && [" ", h("span", {}, isWide ? duration(flow.latencyMs) : bareMs(flow.latencyMs))],
    fails && h("em", {}, failing(flow.failedShare, isWide)));
}

/** In words, so that it is not taken for a second share of the region's requests. */
function failing(share, isWide) {
  if (share >= 0.995) return isWide ? [h("i", {}, " of which"), " all fail"] : " all ✕";
  return isWide ? [h("i", {}, " of which"), ` ${percent(share)} fail`] : ` ${percent(share)} ✕`;
}

function bareMs(ms) {
  if (!isKnown(ms)) return UNKNOWN;
  return ms < 10 ? ms.toFixed(1) : String(Math.round(ms));
}

/** The lower half of the table: a distance is the same in both directions. */
function distances(regions, between) {
  if (regions.length < 2) return null;
  const across = regions.slice(0, -1);
  const rows = regions.slice(1).map((from, row) => h("tr", { "data-key": from.name },
    h("th", { scope: "row" }, name(regionName(from.name))),
    across.map((to, column) => {
      if (column > row) return h("td");
      const rtt = between(from.name, to.name);
      const title = `${regionName(from.name)} to ${regionName(to.name)}: ${duration(rtt)}`;
      return h("td", { class: "rtt", title }, duration(rtt));
    })));
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Distances" },
    h("table", { class: "distances" },
      h("caption", {}, "Round trips between regions"),
      h("thead", {}, h("tr", {}, h("td"), across.map((region) =>
        h("th", { scope: "col" }, name(regionName(region.name)))))),
      h("tbody", {}, rows)));
}
