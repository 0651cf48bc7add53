// Requests that the proxy itself refuses: by cause, and by the rule or site that decided.

import { h } from "../base/dom.js";
import { count, percent, words } from "../base/format.js";
import { problemTone, REFUSING_KINDS } from "../base/headlines.js";
import { ruleLink } from "../base/tables.js";

/** Refusals that every public site has: the 401 before a sign-in, and scanners. */
const USUAL_CAUSES = new Set(["no_credentials", "no_rule", "bad_request"]);
/** From this share of other refusals on, they are a warning even if no problem names them. */
const WARNING_SHARE = 0.5;
/** From this share of refusals of any cause on, traffic is not shown as healthy. */
const NEARLY_ALL_SHARE = 0.95;

const CAUSES = new Map([
  ["access", "denied access"],
  ["no_credentials", "asked to sign in"],
  ["authentication", "failed authentication"],
  ["rate_limit", "over a rate limit"],
  ["concurrency_limit", "over a concurrency limit"],
  ["body_limit", "had too large a body"],
  ["bad_request", "malformed"],
  ["overload", "shed by overloaded nodes"],
  ["no_rule", "matched no rule"],
]);

const isUsual = (refusal) => USUAL_CAUSES.has(refusal.cause);
const rateOf = (some) => some.reduce((sum, refusal) => sum + (refusal.requestsPerSecond ?? 0), 0);

/** The tone of the fleet's traffic if no problem is an error. `plain.rs` decides in the same way. */
export function trafficTone({ traffic, refusals: all }) {
  const requests = traffic?.requestsPerSecond;
  if (!(requests > 0)) return "idle";
  const unusual = rateOf((all ?? []).filter((refusal) => !isUsual(refusal)));
  if (unusual >= requests * WARNING_SHARE) return "warn";
  return traffic.refusedShare >= NEARLY_ALL_SHARE ? "idle" : "good";
}

/** `bad` or `warn` if a problem blames this rule or site for refusals. */
function blameOf(id, fleet) {
  const problem = fleet.problems?.find((it) => REFUSING_KINDS.includes(it.kind) && it.rule === id);
  return problem && problemTone(problem);
}

/** Whether most requests of a rule are refused, for other causes than the usual ones. */
export function isMostlyRefused(rule, fleet) {
  const deciders = [rule.id, ...(rule.protection ?? []).map((filter) => filter.from)];
  const own = (fleet.refusals ?? []).filter((refusal) => deciders.includes(refusal.rule));
  return rule.refusedShare >= WARNING_SHARE && rateOf(own.filter(isUsual)) < rateOf(own) / 2;
}

/** Some refusals of the fleet, with their shares of all its requests; nothing if there are none. */
export function refusals(some, fleet) {
  const all = (some ?? []).filter((refusal) => refusal.requestsPerSecond > 0);
  return all.length > 0 && h("ul", { class: "refusals" }, all.map((refusal) => item(refusal, fleet)));
}

function item(refusal, fleet) {
  const { cause, rule, requestsPerSecond } = refusal;
  const share = Math.min(1, requestsPerSecond / fleet.traffic?.requestsPerSecond);
  const isSite = fleet.rules?.some((one) => one.id === rule && one.action === "site");
  // A problem does not name its cause, so it is taken to be about the rule's most frequent one.
  const isMostFrequent = rule && fleet.refusals.find((one) => one.rule === rule) === refusal;
  const blame = isMostFrequent ? blameOf(rule, fleet) : null;
  const tone = blame ?? (!isUsual(refusal) && share >= WARNING_SHARE ? "warn" : null);
  return h("li", { "data-key": `${cause} ${rule}`, class: tone },
    h("b", {}, Number.isFinite(share) ? `${percent(share)} ` : "", CAUSES.get(cause) ?? words(cause)),
    h("span", {}, `${count(requestsPerSecond)} req/s`,
      rule ? [isSite ? ", by the site " : ", by ", ruleLink(rule)] : null));
}
