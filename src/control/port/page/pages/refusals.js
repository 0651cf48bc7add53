// Requests that the proxy itself refuses: by cause, and by the rule or site that decided.

import { h } from "../base/dom.js";
import { count, percent, words } from "../base/format.js";
import { lossTone, REFUSING_KINDS } from "../base/headlines.js";
import { ruleLink } from "../base/tables.js";

const CAUSES = new Map([
  ["access", "denied access"],
  ["no_credentials", "asked to sign in"],
  ["authentication", "failed authentication"],
  ["rate_limit", "over a rate limit"],
  ["concurrency_limit", "over a concurrency limit"],
  ["fair_share", "over a tenant's share of the targets"],
  ["body_limit", "had too large a body"],
  ["bad_request", "malformed"],
  ["overload", "shed by overloaded nodes"],
  ["no_rule", "matched no rule"],
]);

/** `bad` or `warn` if a problem blames this rule or site for refusals. */
function blameOf(id, fleet) {
  const problem = fleet.problems?.find((it) => REFUSING_KINDS.includes(it.kind) && it.rule === id);
  return problem && lossTone(problem);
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
  const tone = isMostFrequent ? blameOf(rule, fleet) : null;
  return h("li", { "data-key": `${cause} ${rule}`, class: tone },
    h("b", {}, Number.isFinite(share) ? `${percent(share)} ` : "", CAUSES.get(cause) ?? words(cause)),
    h("span", {}, `${count(requestsPerSecond)} req/s`,
      rule ? [isSite ? ", by the site " : ", by ", ruleLink(rule)] : null));
}
