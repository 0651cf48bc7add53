// Places regions so that their distances follow the measured round trips. Uses no DOM.
//
// Invariants: no two regions overlap; the same regions and round trips give the same picture; and
// regions stay where they are until one is added or a round trip changes a lot.

import { sumOf } from "../base/format.js";

/** Lengths grow more slowly than round trips, which leaves room between the regions of a continent. */
const LENGTH_EXPONENT = 0.6;
/** Differences between shorter round trips are noise. */
const MIN_RTT_MS = 10;
/** The regions are placed again when a length has changed by this factor. */
const MAX_DRIFT = 1.5;
/** One axis is stretched by at most this factor, to fill the picture. */
const MAX_STRETCH = 1.6;
const ITERATIONS = 100;
/** The pixels between the places that are tried for a region whose own place is taken. */
const SEARCH_STEP = 8;

/** Round trips are remembered, because a region that fails stops measuring them. */
const roundTrips = new Map();
let solved = { names: [], lengths: [], points: [] };

/**
 * The centre `{ x, y }` of each of these regions, in a picture of `size` in which each needs a `box`.
 * Regions for which there is no room are placed below it.
 */
export function placeRegions(names, between, size, box) {
  const lengths = lengthsOf(names, between);
  const hasDrifted = (length, before) => Math.max(length / before, before / length) > MAX_DRIFT;
  const isSame = JSON.stringify(names) === JSON.stringify(solved.names);
  if (!isSame || lengths.some((row, i) => row.some((it, j) => hasDrifted(it, solved.lengths[i][j])))) {
    // Once round trips have placed the regions, they only shift from there.
    const points = isSame && solved.isMeasured ? relaxed(solved.points, lengths)
      : oriented(relaxed(inLine(lengths), lengths), names);
    const isMeasured = new Set(lengths.flat().filter(Boolean)).size > 1;
    solved = { names, lengths, points, isMeasured };
  }
  const key = JSON.stringify([size, box]);
  if (solved.key !== key) {
    Object.assign(solved, { key, centres: separated(fitted(solved.points, size, box), size, box) });
  }
  return solved.centres;
}

/** Without a measurement, the round trip is that of the shortest detour, or else the longest one. */
function lengthsOf(names, between) {
  const rtts = names.map((from) => names.map((to) => {
    const key = `${from}\n${to}`;
    roundTrips.set(key, between(from, to) ?? roundTrips.get(key) ?? Infinity);
    return from === to ? 0 : Math.max(MIN_RTT_MS, roundTrips.get(key));
  }));
  for (const via of names.keys()) {
    for (const row of rtts) {
      for (const to of names.keys()) row[to] = Math.min(row[to], row[via] + rtts[via][to]);
    }
  }
  const longest = rtts.flat().filter(Number.isFinite).reduce((a, b) => Math.max(a, b), MIN_RTT_MS);
  return rtts.map((row) => row.map((rtt) => Math.min(rtt, longest) ** LENGTH_EXPONENT));
}

/** Points near a line, by their distance from an outermost one. */
function inLine(lengths) {
  const end = lengths[0].indexOf(Math.max(...lengths[0]));
  return lengths[end].map((length, at) => ({ x: length, y: Math.sin(at + 1) }));
}

/** Stress majorization: each point moves to the mean of the places at which the others want it. */
function relaxed(start, lengths) {
  const points = [...start];
  for (let round = 0; round < ITERATIONS; round += 1) {
    for (const [at, point] of points.entries()) {
      const wanted = (axis) => sumOf([...points.entries()], ([index, other]) => other[axis]
        + (lengths[at][index] * (point[axis] - other[axis])) / (distance(point, other) || 1));
      points[at] = { x: wanted("x") / points.length, y: wanted("y") / points.length };
    }
  }
  return points;
}

export const distance = (one, other) => Math.hypot(one.x - other.x, one.y - other.y);

/** Turns the longest extent along x, and mirrors the points to resemble the previous picture. */
function oriented(points, names) {
  const mean = (axis) => sumOf(points, (point) => point[axis]) / points.length;
  const centred = points.map(({ x, y }) => ({ x: x - mean("x"), y: y - mean("y") }));
  const angle = Math.atan2(sumOf(centred, ({ x, y }) => 2 * x * y),
    sumOf(centred, ({ x, y }) => x * x - y * y)) / 2;
  const turned = centred.map(({ x, y }, at) => ({
    x: x * Math.cos(angle) + y * Math.sin(angle),
    y: y * Math.cos(angle) - x * Math.sin(angle),
    before: solved.points[solved.names.indexOf(names[at])],
  }));
  const sign = (axis) =>
    Math.sign(sumOf(turned, (it) => it[axis] * (it.before?.[axis] ?? 0)) || -turned[0][axis] || 1);
  return turned.map(({ x, y }) => ({ x: x * sign("x"), y: y * sign("y") }));
}

/** Scales the points into the picture, along its longer side. */
function fitted(points, size, box) {
  const upright = size.y > size.x ? points.map(({ x, y }) => ({ x: y, y: x })) : points;
  const least = (axis) => Math.min(...upright.map((point) => point[axis]));
  const extent = (axis) => Math.max(...upright.map((point) => point[axis])) - least(axis);
  const room = (axis) => Math.max(0, size[axis] - box[axis]) / Math.max(extent(axis), 0.001);
  const scale = (axis) => Math.min(room(axis), MAX_STRETCH * Math.min(room("x"), room("y")));
  const place = (point, axis) =>
    Math.round(size[axis] / 2 + (point[axis] - least(axis) - extent(axis) / 2) * scale(axis));
  return upright.map((point) => ({ x: place(point, "x"), y: place(point, "y") }));
}

/** Moves each point whose box overlaps an earlier one to the nearest free place. */
function separated(points, size, box) {
  const placed = [];
  const isFree = ({ x, y }) =>
    placed.every((other) => Math.abs(other.x - x) >= box.x || Math.abs(other.y - y) >= box.y);
  const nearestFree = (point) => {
    let best = null;
    for (let y = box.y / 2; y <= size.y - box.y / 2 || !best; y += SEARCH_STEP) {
      for (let x = box.x / 2; x <= Math.max(size.x, box.x) - box.x / 2; x += SEARCH_STEP) {
        const isNearer = !best || distance({ x, y }, point) < distance(best, point);
        if (isNearer && isFree({ x, y })) best = { x, y };
      }
    }
    return best;
  };
  for (const point of points) placed.push(isFree(point) ? point : nearestFree(point));
  return placed;
}
