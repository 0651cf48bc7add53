// The order of regions in all tables: neighbours by measured distance stand next to each other, so
// that traffic which stays close forms a diagonal.

let known = { key: "", order: [] };

/** The regions of nodes, then those that only targets have. Stable while the regions are the same. */
export function regionOrder(fleet) {
  const names = new Set((fleet.regions ?? []).map((region) => region.name));
  const distances = fleet.distances ?? [];
  for (const target of fleet.targets ?? []) names.add(target.region ?? "");
  const sorted = [...names].sort();
  const key = JSON.stringify([sorted, distances.length > 0]);
  if (key !== known.key) known = { key, order: shortestPath(sorted, distances) };
  return known.order;
}

/** The round-trip time between two regions, in either direction. */
export function distancesOf(fleet) {
  const pairs = new Map();
  for (const { from, to, rttMs } of fleet.distances ?? []) {
    for (const pair of [`${from}\n${to}`, `${to}\n${from}`]) {
      pairs.set(pair, Math.min(rttMs, pairs.get(pair) ?? Infinity));
    }
  }
  return (from, to) => pairs.get(`${from}\n${to}`);
}

/** A short path through all regions: the nearest one next, then improved by reversing parts. */
function shortestPath(names, distances) {
  if (distances.length === 0 || names.length < 3) return names;
  const between = distancesOf({ distances });
  const far = 1e6;
  const cost = (a, b) => (a === undefined || b === undefined ? 0 : between(a, b) ?? far);
  const path = [names[0]];
  const left = new Set(names.slice(1));
  while (left.size > 0) {
    const last = path.at(-1);
    const next = [...left].reduce((a, b) => (cost(last, b) < cost(last, a) ? b : a));
    left.delete(next);
    path.push(next);
  }
  for (let round = 0, better = true; better && round < 20; round += 1) {
    better = false;
    for (let from = 0; from < path.length - 1; from += 1) {
      for (let to = from + 1; to < path.length; to += 1) {
        const now = cost(path[from - 1], path[from]) + cost(path[to], path[to + 1]);
        const then = cost(path[from - 1], path[to]) + cost(path[from], path[to + 1]);
        if (then < now - 0.01) {
          path.splice(from, to - from + 1, ...path.slice(from, to + 1).reverse());
          better = true;
        }
      }
    }
  }
  return path;
}
