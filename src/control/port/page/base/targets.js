// How the state of a target is worded, and the links to targets.

import { h, name } from "./dom.js";
import { shortUrl, time, visible, words } from "./format.js";
import { urlOf } from "./routes.js";
import { state } from "./tables.js";

/** The worst first. */
export const TARGET_STATES = new Map([
  ["unreachable", { text: "down", tone: "bad" }],
  ["ejected", { text: "ejected", tone: "bad" }],
  ["slow", { text: "slow", tone: "warn" }],
  ["draining", { text: "draining", tone: "off" }],
  ["ok", { text: "healthy", tone: "good" }],
]);

export const stateStyle = (word) => TARGET_STATES.get(word) ?? { text: words(word), tone: "warn" };

/** The `text` and the `tone` of a target. One that nodes use can still have a fault. */
export function targetStyle({ state: word = "ok", fault, failing, requestsPerSecond, connections }) {
  if (word !== "ok") return stateStyle(word);
  if (fault) return { text: "faulty", tone: "warn" };
  if (failing) return { text: "requests fail", tone: "warn" };
  // Without requests or a health check, nobody knows whether it is healthy.
  return requestsPerSecond > 0 || connections ? stateStyle(word) : { text: "no requests", tone: "off" };
}

/** The reason for its state, or else the state. */
export function targetReason(target) {
  const reason = visible(target.fault || target.detail || targetStyle(target).text);
  return target.since ? `${reason}, since ${time(target.since)}` : reason;
}

/** The roles that a target holds or claims, such as "holds the role of writes". Empty if it has none. */
export const targetRoles = ({ roles = [] }) => visible(roles.map(({ rule, replica, holds }) =>
  `${replica ? `${replica} ` : ""}${holds ? "holds" : "claims, but does not hold,"} the role of ${rule}`).join("; "));

export const targetState = (target) =>
  state(targetStyle(target).tone, [targetReason(target), targetRoles(target)].filter(Boolean).join("; "));

export const targetLink = (url) => h("a", { href: urlOf("targets", url) }, name(shortUrl(url)));

export const regionTargetsUrl = (region) => `#targets?region=${encodeURIComponent(region)}`;

/** `{ region, states, requestsPerSecond }` for each region. */
export const targetsByRegion = (fleet) => fleet.regionTargets ?? [];

/** How many targets a region has, and `{ text, tone, targets }` of its worst state if that needs attention. */
export function regionHealth({ states }) {
  const total = Object.values(states).reduce((sum, targets) => sum + targets, 0);
  const word = ["unreachable", "ejected", "slow"].find((one) => states[one] > 0);
  return { total, worst: word && { ...stateStyle(word), targets: states[word] } };
}
