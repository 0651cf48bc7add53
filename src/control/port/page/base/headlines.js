// A problem in a few words: what it is about, and what that means for visitors. Uses no DOM.

import { isKnown, percent, someOf, visible } from "./format.js";

/** From this share on, the rest are requests from before the problem. */
const ALL_SHARE = 0.97;
/** A warning that affects so many requests a second is worse than an error that affects none. */
const HARMFUL_RATE = 1;

// Each title has the form for one subject and that for several.
const OF_REQUESTS = new Map([
  ["rule_fails", "fails|fail for"],
  ["rule_hangs", "hangs|hang for"],
  ["rule_slow", "is|are slow for"],
  ["rejections_rose", "rejects|reject"],
  ["responses_changed", "sends|send redirects or empty pages for"],
]);
export const REFUSING_KINDS = ["refusals_rose", "credentials_refused", "limit_refuses_most"];
const OF_RULES = new Map([
  ["target_unreachable", "has|have a target that is down"],
  ["target_ejected", "has|have a partly unusable target"],
  ["target_rejects", "has|have a target that rejects requests"],
  ["target_slow", "has|have a slow target"],
  ["target_name_gone", "has|have a target without a DNS record"],
  ["target_out_of_service", "has|have a target in a deployment"],
  ["replicas_failing", "has|have failing replicas"],
  ["fallback_in_use", "needs|need relays to reach a target"],
  ["no_targets", "has|have no target to serve visitors"],
  ["auth_unavailable", "cannot authenticate visitors"],
]);
const OF_NODES = new Map([
  ["node_gone", "has|have disconnected, and may be down"],
  ["node_silent", "has|have stopped reporting, and may be frozen"],
  ["node_behind", "serves|serve outdated rules"],
  ["node_fed_by_neighbour", "gets|get rules only from neighbours"],
  ["node_overloaded", "sheds|shed requests for lack of capacity"],
  ["node_full", "turns|turn away new connections"],
]);

/** The `subject`, the `title` that follows it, and both as a `headline`. Other kinds keep their own words. */
export function summary(problem) {
  const { kind, id, rule, rules, node, nodes, region, target } = problem;
  if (rules && OF_REQUESTS.has(kind)) return worded(rules, OF_REQUESTS.get(kind), victims(problem));
  if (rules && REFUSING_KINDS.includes(kind)) return worded([rule], "refuses", victims(problem));
  if (rules && OF_RULES.has(kind)) return worded(rules, OF_RULES.get(kind), target && region && `in ${region}`);
  if (nodes && OF_NODES.has(kind)) return worded(nodes, OF_NODES.get(kind));
  const subject = visible(rule ?? node ?? region ?? id?.match(/:(.+)/)?.[1] ?? "fleet");
  const headline = visible(problem.text).split("; ")[0];
  return { subject, headline, title: headline.startsWith(`${subject}: `) ? headline.slice(subject.length + 2) : headline };
}

function worded(names, forms, rest) {
  const subject = names.length === 2 ? visible(names.join(" and ")) : someOf(names, 2);
  const title = `${forms.replace(/(\w+)\|(\w+)/, names.length > 1 ? "$2" : "$1")} ${visible(rest)}`.trim();
  return { subject, title, headline: `${subject} ${title}` };
}

function victims({ path, share, node, region }) {
  const place = node ?? region;
  if (path) return path.endsWith("*") ? `some paths (${path})` : path;
  if (share >= ALL_SHARE) return place ? `all visitors of ${place}` : "all visitors";
  return `${isKnown(share) ? percent(share) : "some"} of the requests${place ? ` at ${place}` : ""}`;
}

export const problemTone = ({ severity }) => ({ error: "bad", warning: "warn" })[severity] ?? "off";

export const concernsRule = (problem, id) => problem.rule === id || Boolean(problem.rules?.includes(id));

/** The worst harm first. The server has sorted those of one rank by the requests that they affect. */
export const worstFirst = (problems = []) => problems.toSorted((one, other) => rank(one) - rank(other));

function rank({ kind, severity, affected, silence }) {
  if (severity === "notice") return 6;
  if (silence) return severity === "error" ? 4 : 5;
  // Slow requests are still served.
  if (kind === "rule_slow") return severity === "error" ? 1.5 : 3;
  if (severity === "error") return affected > 0 ? 0 : 2;
  return affected >= HARMFUL_RATE ? 1 : 3;
}
