// The five figures of the overview, each with a sparkline of the last quarter of an hour.

import { conditionsIn, isAbsent } from "../base/conditions.js";
import { h, svg } from "../base/dom.js";
import { count, duration, isKnown, percent, plural, sumOf } from "../base/format.js";

/** A small chart reaches at least this value, so that a few failures make no peak. */
const MIN_SCALE = 0.01;

const SPARKLINE_STEPS = 90;

export function tiles(fleet) {
  const { traffic = {}, history = {}, cache: caches } = fleet;
  const counts = (fleet.regions ?? []).flatMap(conditionsIn);
  const running = sumOf(counts, ([it, nodes]) => (isAbsent(it) || it === "unknown" ? 0 : nodes));
  const troubled = sumOf(fleet.regions ?? [], (region) => region.attention);
  const other = traffic.abandonedShare > (traffic.refusedShare ?? 0) ? "abandoned" : "refused";
  return h("div", { class: "tiles", "data-key": "tiles" }, [
    { title: "Requests", href: "#traffic", value: traffic.requestsPerSecond, format: count,
      series: history.requestsPerSecond, remark: "per second" },
    { title: "Failures", href: "#rules?sort=-failed", value: traffic.failedShare, format: percent,
      series: history.failedShare, tone: traffic.failing && "bad",
      remark: traffic[`${other}Share`] > 0 && `${percent(traffic[`${other}Share`])} ${other}` },
    { title: "Latency (p99)", href: "#rules?sort=-p99", value: traffic.p99Ms, format: duration,
      series: history.p99Ms, remark: isKnown(traffic.p50Ms) && `median ${duration(traffic.p50Ms)}` },
    { title: "Cache hits", href: "#cache", value: caches?.hitShare, format: percent,
      series: history.hitShare, remark: caches ? plural(caches.entries, "entry", "entries") : "not in use" },
    { title: "Nodes", href: "#nodes", value: running, format: count, series: history.nodes,
      tone: troubled > 0 && "warn",
      remark: troubled > 0 ? `running, ${count(troubled)} in trouble`
        : `of ${count(fleet.nodesTotal)}` },
  ].map(tile));
}

function tile({ title, href, value, format, series = [], remark, tone }) {
  return h("a", { class: `tile card ${tone || ""}`, href },
    h("small", {}, title),
    h("div", {}, h("b", {}, format(value)), " ", h("small", {}, remark)),
    sparkline([...series.slice(-SPARKLINE_STEPS), value]));
}

/** Its axis begins at zero, so that noise looks small. Steps without data are gaps. */
function sparkline(values) {
  const most = Math.max(MIN_SCALE, ...values.filter(isKnown));
  const runs = [[]];
  for (const [at, value] of values.entries()) {
    if (isKnown(value)) runs.at(-1).push([at, (1 - value / most).toFixed(3)]);
    else runs.push([]);
  }
  const paths = (close) => runs.filter((run) => run.length > 1).map((run) => `M${run}${close(run)}`).join("");
  return svg("svg", { viewBox: `0 0 ${values.length - 1} 1`, preserveAspectRatio: "none",
    "aria-hidden": "true" },
  svg("path", { class: "area", d: paths((run) => `V1H${run[0][0]}Z`) }),
  svg("path", { d: paths(() => "") }));
}
