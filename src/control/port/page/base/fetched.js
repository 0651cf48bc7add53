// What a page needs besides the fleet's document. It is fetched while the page shows it.

import { command } from "./commands.js";
import { visible } from "./format.js";
import { get } from "./requests.js";
import { currentRoute, parameter } from "./routes.js";
import { quoted } from "./shell.js";

const MAX_KEPT = 50;
const RETRY_INTERVAL = 3_000;
const JOURNAL_INTERVAL = 5_000;
const entries = new Map();

/**
 * The last `{ value, failure }` under this key. `path` is fetched if it or `mark` has changed, one
 * request at a time, and then the page is drawn again.
 */
function fetched(key, path, mark) {
  const entry = entries.get(key) ?? {};
  entries.delete(key);
  entries.set(key, entry);
  if (entries.size > MAX_KEPT) entries.delete(entries.keys().next().value);
  const wanted = `${path} ${mark}`;
  const isRetryDue = entry.failure && Date.now() - entry.askedAt > RETRY_INTERVAL;
  if (entry.isLoading || (entry.wanted === wanted && !isRetryDue)) return entry;
  Object.assign(entry, { wanted, isLoading: true, askedAt: Date.now() });
  get(path)
    .then((value) => ({ value, failure: null }),
      (error) => ({ value: null, failure: `This cannot be read: ${visible(error.message)}` }))
    .then((result) => {
      Object.assign(entry, result, { isLoading: false });
      document.dispatchEvent(new Event("redraw"));
    });
  return entry;
}

/** The periods of a chart, as the server names them and in words. */
export const PERIODS = new Map([["15m", "15 min"], ["1h", "1 h"], ["6h", "6 h"], ["24h", "24 h"]]);

export const chosenPeriod = () => (PERIODS.has(parameter("period")) ? parameter("period") : "1h");

/** One of the "rules", "nodes" or "targets" in detail, with its history. */
export const detailOf = (list, name, fleet) => fetched(`${list}/${name}`,
  `v1/fleet?${new URLSearchParams({ list, name, period: chosenPeriod() })}`, fleet.at);

/** The "rules", "nodes" or "targets" that the URL selects. The server searches, because it has all of them. */
export function selectionOf(list, fleet) {
  const query = { list, search: parameter("search").trim(), sort: parameter("sort") };
  if (list === "targets") {
    // The document has neither the targets of idle rules, nor the rules of each target.
    if (currentRoute().query.has("region")) query.region = parameter("region");
  } else if (!query.search && !query.sort) {
    entries.delete(list);
    return { ...fleet, total: fleet[`${list}Total`] };
  }
  const { value, failure } = fetched(list, `v1/fleet?${new URLSearchParams(query)}`, fleet.at);
  return value ?? { failure: failure ?? "Loading …" };
}

/** The rules that a search for this text finds, once they are known. */
export const rulesWith = (search, fleet) => fetched("rules with",
  `v1/fleet?${new URLSearchParams({ list: "rules", search })}`, fleet.position?.revision).value?.rules;

/** `{ versions }` of a rule, newest first, or the `failure` that says why there are none. */
export function versionsOf(id, fleet) {
  if (fleet.source?.standalone) return { failure: "This node keeps no earlier versions." };
  if (fleet.source?.kind === "node") {
    return {
      failure: ["The orchestrator has the versions: ", command(`tradewind rule history ${quoted(id)}`)],
    };
  }
  const path = `v1/history?rule=${encodeURIComponent(id)}`;
  const { value, failure, isLoading } = fetched(path, path, fleet.position?.revision);
  return { ...value, isLoading, failure: failure ?? "Loading the versions …" };
}

/** The stored `{ changes, next }` before a revision, or the `failure` that says why there are none. */
export function changesBefore(revision, fleet) {
  if (fleet.source?.standalone) return {};
  if (fleet.source?.kind === "node") {
    return { failure: ["The orchestrator has earlier changes: ", command("tradewind rule history --since 7d")] };
  }
  const path = `v1/changes?before=${encodeURIComponent(revision)}`;
  const { value, failure } = fetched("changes", path);
  return value ?? { failure: failure ?? "Loading earlier changes …" };
}

/** The ended `{ problems }` of the journal, or the `failure` that says why there are none. */
export function endedProblems(fleet) {
  if (fleet.source?.standalone) return {};
  if (fleet.source?.kind === "node") {
    return { failure: ["The orchestrator has the ended problems: ", command("tradewind check --since 7d")] };
  }
  const { value, failure } = fetched("ended", "v1/ended-problems", Math.floor(fleet.at / JOURNAL_INTERVAL));
  return value ?? { failure };
}

/** The commit with this revision, once it is known. */
export function changeOf(revision, fleet) {
  const isIt = (change) => change.revision === revision;
  return fleet.changes?.find(isIt) ?? changesBefore(revision + 1, fleet).changes?.find(isIt);
}

/** What a version has introduced. In a rollout, its `data` is still that of the version before. */
export const contentOf = (version) => version?.rollout?.data ?? version?.data;

/** The `{ data, rollout }` of a rule as it is stored. */
export function storedRule(id, fleet) {
  if (fleet.source?.kind !== "node") return versionsOf(id, fleet).versions?.[0];
  const path = `v1/configuration/${encodeURIComponent(id)}`;
  return fetched(path, path, fleet.at).value;
}
