// The numbers of the chart: the steps for which there is data, and the ticks of its axes. Uses no DOM.

import { isKnown } from "../base/format.js";

const SECOND = 1_000;
const MINUTE = 60_000;
const HOUR = 3_600_000;
/** Distances between the ticks of the time axis. */
const TICK_INTERVALS = [10 * SECOND, 20 * SECOND, 30 * SECOND, MINUTE, 2 * MINUTE, 5 * MINUTE,
  10 * MINUTE, 15 * MINUTE, 30 * MINUTE, HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR];
/** Requests without a status class are shown from this share on; less is rounding. */
const UNCLASSIFIED_SHARE = 0.01;

const STATUS_CLASSES = ["2xx", "3xx", "4xx", "5xx"];
const OUTCOMES = ["served", "rejected", "refused", "abandoned", "failed"];

/** What the requests of a history are divided into, from the bottom of the chart. */
export const layersOf = (history) => (history.byOutcome ? OUTCOMES : STATUS_CLASSES);

/**
 * The history from its first step with data, each step as
 * `{ from, to, requests, layers, failed, refused, p50, p99, unusable }`. `layers.other` has the
 * requests of nodes that report no status classes.
 */
export function stepsOf(history) {
  if (!history?.end || !history.stepMs) return [];
  const { end, stepMs, requestsPerSecond } = history;
  const steps = (requestsPerSecond ?? []).map((requests, index, all) => {
    const back = all.length - index;
    const valueOf = (series) => series?.[series.length - back];
    const divided = history.byOutcome ?? history.byStatus;
    const rates = layersOf(history).map((name) => [name, valueOf(divided?.[name]) ?? 0]);
    const other = rates.reduce((left, [, rate]) => left - rate, requests ?? 0);
    return {
      from: end - back * stepMs,
      to: end - (back - 1) * stepMs,
      requests,
      layers: {
        ...Object.fromEntries(rates), other: other > requests * UNCLASSIFIED_SHARE ? other : 0,
      },
      failed: valueOf(history.failedShare),
      refused: valueOf(history.refusedShare),
      p50: valueOf(history.p50Ms),
      p99: valueOf(history.p99Ms),
      unusable: valueOf(history.unusableTargets),
    };
  });
  const first = steps.findIndex((step) => isKnown(step.requests));
  return first < 0 ? [] : steps.slice(first);
}

/** At most `most` round times between `from` and `to`, and their distance. */
export function timeTicks(from, to, most) {
  const interval = TICK_INTERVALS.find((one) => (to - from) / one <= most) ?? TICK_INTERVALS.at(-1);
  const ticks = [];
  const offset = new Date(to).getTimezoneOffset() * MINUTE;
  for (let at = Math.ceil((from - offset) / interval) * interval + offset; at <= to; at += interval) ticks.push(at);
  return { ticks, hasSeconds: interval < MINUTE };
}

/** The end of a value axis: a round number that no value exceeds and whose half is round, too. */
export function axisEnd(values, least) {
  const most = Math.max(least, ...values.filter(isKnown));
  const power = 10 ** Math.floor(Math.log10(most));
  return [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].map((factor) => factor * power).find((end) => end >= most);
}
