// What the dashboard can do during an incident. `dialog.js` shows each action and sends its request.
//
// The functions of an action get the values of its button and of its `fields`. `request` gives nothing
// while a value is missing, and `command` does the same as the request. Both can be lists.

import { conditionsIn } from "./conditions.js";
import { difference } from "./diff.js";
import { h } from "./dom.js";
import { changeOf, contentOf, detailOf, rulesWith, versionsOf } from "./fetched.js";
import { count, percent, plural, someOf, sumOf, visible } from "./format.js";
import { mayMaintain, mayOperate, mayPurge, mayRollBack, maySilence } from "./rights.js";
import { operand, option, quoted } from "./shell.js";

const encoded = encodeURIComponent;
const paragraph = (text) => h("p", {}, text);
const warning = (text) => h("p", { class: "warn" }, text);
const REASON = { key: "message", label: "Reason, for the history" };
const withReason = (text, message) => (message ? `${text} ${option("--message", message)}` : text);

const hostField = (fleet) => ({ key: "host", label: "Host, or * for every host",
  suggestions: [...new Set(fleet.rules?.flatMap((rule) => rule.hosts ?? []))].sort() });

const rollback = {
  label: "Roll back",
  isAllowed: (fleet, { rule }) => mayRollBack(fleet, rule),
  title: ({ rule, to }) => (to > 0 ? `Roll back ${visible(rule)} to version ${to}`
    : `Roll back the creation of ${visible(rule)}`),
  preview({ rule, to, previewed }, fleet) {
    const { versions, failure } = versionsOf(rule, fleet);
    if (!versions?.length) return paragraph(failure);
    if (previewed < versions[0].version) {
      return warning("The rule has changed since you opened this. Cancel, and look at its history first.");
    }
    const wanted = versions.find((one) => one.version === Number(to));
    return [
      to > 0 ? paragraph(`The contents of version ${to} become version ${versions[0].version + 1}, `
        + "at all nodes at once.") : warning("This deletes the rule, at all nodes at once."),
      to > 0 && !wanted ? warning("That version is too old to be shown here.")
        : difference(contentOf(versions[0]), wanted?.data),
    ];
  },
  request(values, fleet) {
    const { versions: [newest] = [], isLoading } = versionsOf(values.rule, fleet);
    if (!isLoading) values.previewed ??= newest?.version;
    if (!newest || newest.version !== values.previewed) return null;
    // The server checks this too. Version 0 is that of a deleted rule.
    const from = newest.data ? newest.version : 0;
    return { path: `v1/rules/${encoded(values.rule)}/rollback?to=${values.to}&from=${from}` };
  },
  command: ({ rule, to }) => (to > 0 ? `tradewind rule rollback ${quoted(rule)} --to ${to}`
    : `tradewind rule delete ${quoted(rule)}`),
  done: ({ rule, to }) =>
    `${visible(rule)} ${to > 0 ? `has the contents of version ${to} again` : "is deleted"}.`,
};

/** The rules of one commit whose versions are fetched. */
export const MAX_DIFFERENCES = 5;

const undo = {
  label: "Roll back the commit",
  isAllowed: (fleet, { revision }) =>
    changeOf(revision, fleet)?.rules.slice(0, MAX_DIFFERENCES).every(({ id }) => mayRollBack(fleet, id)),
  title: ({ revision }) => `Roll back revision ${revision}`,
  preview({ revision }, fleet) {
    const { rules = [], rulesTotal = 0 } = changeOf(revision, fleet) ?? {};
    return [
      paragraph(`One new commit undoes the changes to ${plural(rulesTotal, "rule")}, at all nodes at once.`),
      rules.map(({ id, from }) => (from ? paragraph(`${visible(id)} returns to version ${from}.`)
        : warning(`${visible(id)} is deleted.`))),
    ];
  },
  request: ({ revision }) => ({ path: `v1/revisions/${revision}/rollback` }),
  command: ({ revision }) => `tradewind rollback ${revision}`,
  done: ({ revision }) => `Revision ${revision} is undone.`,
};

const drain = {
  label: "Drain",
  isAllowed: mayOperate,
  title: ({ node }) => `Drain ${visible(node)}`,
  preview({ node }, fleet) {
    const own = detailOf("nodes", node, fleet).value?.nodes[0];
    const region = own && fleet.regions.find((one) => one.name === own.region);
    const serves = (condition) => ["live", "fed"].includes(condition);
    const others = region && sumOf(conditionsIn(region), ([it, nodes]) => serves(it) && nodes)
      - serves(own.condition);
    return [
      paragraph("Its readiness check fails from now on, so that load balancers send new connections "
        + "to other nodes. Open requests are finished."),
      load(own, fleet),
      others > 0 && paragraph(`${plural(others, "other node")} in its region can take over.`),
      others === 0 && warning("Its region has no other healthy node: its clients go to other regions."),
    ];
  },
  request: ({ node }) => ({ path: `v1/nodes/${encoded(node)}/drain` }),
  command: ({ node }) => `tradewind drain ${operand(node)}`,
  done: ({ node }) => `${visible(node)} is draining.`,
};

/** The requests of a node or a region. */
function load(part, { traffic }) {
  return part?.requestsPerSecond > 0 && paragraph(`It serves ${count(part.requestsPerSecond)} requests/s, `
    + `${percent(part.requestsPerSecond / traffic.requestsPerSecond)} of the fleet’s.`);
}

const undrain = {
  label: "Undrain",
  isAllowed: mayOperate,
  title: ({ node }) => `Undrain ${visible(node)}`,
  preview: () => paragraph("Its readiness check succeeds again, and load balancers send it new connections."),
  request: ({ node }) => ({ path: `v1/nodes/${encoded(node)}/undrain` }),
  command: ({ node }) => `tradewind undrain ${operand(node)}`,
  done: ({ node }) => `${visible(node)} accepts traffic again.`,
};

const drainRegion = {
  label: "Drain region",
  isAllowed: (fleet) => mayOperate(fleet) && fleet.regions?.length > 1,
  title: () => "Drain a region",
  fields: (_, fleet) => [{ key: "region", label: "Region", options: [["", "Choose one"],
    ...fleet.regions.filter((it) => it.name && !it.drained).map((it) => [it.name, visible(it.name)])] },
  REASON],
  preview: ({ region }, fleet) => [
    paragraph("Its ready rules answer 503, so that DNS or BGP sends its clients to other regions. Its "
      + "nodes keep serving, and end their connections within a minute."),
    load(fleet.regions.find((one) => one.name === region), fleet),
    rulesWith("ready", fleet)?.every((rule) => rule.action !== "ready")
      && warning("The fleet has no ready rule, so a drain moves no client."),
  ],
  request: ({ region, message = "" }) => region
    && { path: `v1/regions/${encoded(region)}/drain?message=${encoded(message)}` },
  command: ({ region, message }) => withReason(`tradewind drain ${option("--region", region)}`, message),
  done: ({ region }) => `The region ${visible(region)} is drained.`,
};

const undrainRegion = {
  label: "Undrain region",
  isAllowed: mayOperate,
  title: ({ region }) => `Undrain the region ${visible(region)}`,
  preview: () => paragraph("Its ready rules succeed again, and its clients come back."),
  request: ({ region }) => ({ path: `v1/regions/${encoded(region)}/undrain` }),
  command: ({ region }) => `tradewind undrain ${option("--region", region)}`,
  done: ({ region }) => `The region ${visible(region)} is in service.`,
};

const beginMaintenance = {
  label: "Maintenance",
  isAllowed: (fleet, { host }) => mayMaintain(fleet, host),
  title: () => "Put a host in maintenance",
  fields: (_, fleet) => [hostField(fleet), REASON],
  preview: ({ host }, fleet) => [
    paragraph("All requests for the host get a 503 with the text “Down for maintenance.”, until you end "
      + "the maintenance. Its rules stay as they are."),
    host === "*" ? warning("This affects every host of the fleet.") : unknownHost(host, fleet),
  ],
  request: ({ host, message = "" }) => host
    && { path: `v1/maintenance/${encoded(host)}/on?message=${encoded(message)}` },
  command: ({ host, message }) => `${withReason("tradewind maintenance on", message)} ${operand(host)}`,
  done: ({ host }) => `${visible(host)} is in maintenance.`,
};

/** After a typing error, the host that was meant would keep serving. */
function unknownHost(host, fleet) {
  const isUnnamed = (rule) => !rule.hosts.includes(host.toLowerCase());
  return host && !host.startsWith("*") && rulesWith(host, fleet)?.every(isUnnamed)
    && warning("No rule names exactly this host. Check its spelling.");
}

const endMaintenance = {
  label: "End maintenance",
  isAllowed: beginMaintenance.isAllowed,
  title: ({ host }) => `End the maintenance of ${visible(host)}`,
  preview: () => paragraph("Its rules serve again."),
  request: ({ host }) => ({ path: `v1/maintenance/${encoded(host)}/off` }),
  command: ({ host }) => `tradewind maintenance off ${operand(host)}`,
  done: ({ host }) => `${visible(host)} is served again.`,
};

const PURGE_SCOPES = {
  url: { text: "One URL", label: "URL", placeholder: "https://shop.example.com/news", list: "urls" },
  prefix: { text: "All paths with a prefix", label: "Prefix", placeholder: "/news/", list: "prefixes" },
  tag: { text: "All responses with a tag", label: "Tag", list: "tags" },
  all: { text: "Everything of a host" },
};

const purge = {
  label: "Purge",
  isAllowed: mayPurge,
  title: () => "Purge the cache",
  fields: ({ scope = "url" }, fleet) => [
    { key: "scope", label: "What", options: Object.entries(PURGE_SCOPES).map(([key, it]) => [key, it.text]) },
    scope !== "url" && hostField(fleet),
    scope !== "all" && { key: scope, ...PURGE_SCOPES[scope] },
    { key: "soft", label: "How",
      options: [["", "Delete the responses"], ["yes", "Mark them as stale (soft)"]] },
  ].filter(Boolean),
  preview: () =>
    paragraph("All nodes fetch these responses again, so the targets get more requests for a while."),
  request({ scope = "url", host, soft, ...values }) {
    if ((scope !== "url" && !host) || (scope !== "all" && !values[scope])) return null;
    const covered = scope === "all" ? { all: true } : { [PURGE_SCOPES[scope].list]: [values[scope]] };
    const hosts = scope === "url" ? [] : [host];
    return { path: "v1/purge", body: { ...covered, hosts, soft: Boolean(soft), wait: true, author: "page" } };
  },
  command({ scope = "url", host, soft, ...values }) {
    const start = `tradewind purge${soft ? " --soft" : ""}`;
    if (scope === "url") return `${start} ${operand(values.url)}`;
    const covered = scope === "all" ? "--all" : option(`--${scope}`, values[scope]);
    return `${start} ${option("--host", host)} ${covered}`;
  },
  done(_, { progress: { applied = 0, waiting = 0, absent = 0 } = {} }) {
    const rest = waiting + absent > 0
      ? ` ${plural(waiting + absent, "node has", "nodes have")} not confirmed it.` : "";
    return `${plural(applied, "node has", "nodes have")} applied the purge.${rest}`;
  },
};

const HOUR = 3_600_000;
const silenceRequests = ({ scope, names, reason = "" }, durationMs) =>
  names.map((name) => ({ path: `v1/silences?${new URLSearchParams({ scope, name, durationMs, reason })}` }));
const silenceCommands = ({ scope, names }, verb) =>
  names.map((name) => `tradewind silence ${verb} ${scope === "problem" ? operand(name) : option(`--${scope}`, name)}`);

const silence = {
  label: "Silence",
  isAllowed: maySilence,
  title: ({ scope, names }) => `Silence ${scope === "rule" ? "all problems of " : ""}${someOf(names, 3)}`,
  fields: () => [{ key: "reason", label: "Reason (required)" },
    { key: "hours", label: "For", options: [["1", "1 hour"], ["8", "8 hours"], ["24", "1 day"], ["168", "1 week"]] }],
  preview: () => paragraph("It raises no alert and is not posted. It stays in the list."),
  request: (values) => values.reason && silenceRequests(values, (values.hours ?? 1) * HOUR),
  command: ({ hours = 1, reason, ...values }) =>
    silenceCommands(values, `add --for ${hours}h ${option("--reason", reason)}`),
  done: () => "It is silenced.",
};

const endSilence = {
  label: "End silence",
  isAllowed: maySilence,
  title: ({ names }) => `End the silence of ${someOf(names, 3)}`,
  preview: () => paragraph("Its errors raise alerts again."),
  request: (values) => silenceRequests(values, 0),
  command: (values) => silenceCommands(values, "remove"),
  done: () => "The silence has ended.",
};

export const ACTIONS = {
  rollback, undo, drain, undrain, drainRegion, undrainRegion, beginMaintenance, endMaintenance, purge,
  silence, endSilence,
};
