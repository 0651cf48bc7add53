// The chart and the last hour's changes: who changed what, how far it got, and the way back.

import { chart, chartSpan } from "./chart.js";
import { difference } from "./diff.js";
import { h, name } from "./dom.js";
import { duration, isKnown, plural, time, visible, zone } from "./format.js";
import { command } from "./commands.js";
import { versionsOf } from "./history.js";
import { mayWrite } from "./rights.js";
import { quoted } from "./shell.js";

/** Changes that are shown at first. */
const ROWS = 6;
/** Rules of one change whose difference is shown. */
const DIFFERENCES = 5;

export function lastHour(fleet, ui) {
  const changes = fleet.changes ?? [];
  const isAll = ui.open.has("changes") || changes.length <= ROWS;
  const shown = changes.filter((change, index) =>
    isAll || index < ROWS || change.revision === ui.change);
  const span = chartSpan(fleet);
  const covered = duration(span).replace(/^1\smin$/, "minute").replace(/^1\sh$/, "hour");
  const title = span ? `Requests in the last ${covered}` : "What changed in the last hour";
  if (!span && changes.length === 0) return [];
  return [
    h("div", { class: "head" }, h("h2", {}, title), h("small", {}, `times in ${zone}`)),
    chart(fleet, ui),
    span && shown.length > 0 ? h("h3", { "data-key": "title" }, "What changed in the last hour") : null,
    shown.length === 0 ? h("p", { class: "note" }, "No rule has changed in the last hour.")
      : h("ul", { class: "changes", "data-key": "changes" },
        shown.map((change) => row(change, fleet, ui))),
    changes.length <= ROWS ? null
      : h("button", { class: "quiet", "data-do": "toggle", "data-open": "changes" },
        isAll ? "Show fewer" : `Show all ${changes.length} changes`),
  ];
}

function row(change, fleet, ui) {
  const isOpen = change.revision === ui.change;
  const rules = change.rules ?? [];
  const more = (change.rulesTotal ?? rules.length) - 1;
  return h("li", { "data-key": change.revision, id: `change-${change.revision}` },
    h("button", { class: "change", "data-do": "change", "data-revision": change.revision,
      "aria-expanded": String(isOpen) },
    h("time", {}, time(change.at)),
    h("span", { class: "what" },
      rules[0] ? [h("b", {}, name(visible(rules[0].id))), h("span", {}, versions(rules[0]))]
        : "no rules",
      more > 0 ? h("span", {}, `and ${plural(more, "other rule")}`) : null),
    h("span", { class: "message" }, name(visible(change.message))),
    h("span", { class: "author" }, name(visible(change.author))),
    h("span", { class: isLate(change) ? "reach warn" : "reach" }, reach(change))),
    isOpen ? h("div", { class: "detail" },
      change.message ? h("p", { class: "why" }, visible(change.message)) : null,
      rules.slice(0, DIFFERENCES).map((rule) => ruleChange(rule, fleet)),
      (change.rulesTotal ?? rules.length) > DIFFERENCES
        ? h("p", { class: "note rest" }, `The first ${DIFFERENCES} of ${change.rulesTotal} rules.`,
          command("tradewind rule history")) : null) : null);
}

export function versions({ from, to }) {
  if (!isKnown(to)) return `${from} → deleted`;
  return from ? `${from} → ${to}` : `${to}, new`;
}

const isLate = ({ reached, nodes }) => isKnown(reached) && isKnown(nodes) && reached < nodes;

function reach({ reached, nodes, afterMs, rejected }) {
  if (!isKnown(reached) || !isKnown(nodes)) return "";
  if (rejected > 0) return `active on ${reached}/${nodes} nodes, rejected by ${rejected}`;
  const after = isKnown(afterMs) ? ` after ${duration(afterMs)}` : "";
  return `active on ${reached}/${nodes} nodes${after}`;
}

function ruleChange(rule, fleet) {
  const known = versionsOf(rule.id, fleet);
  const find = (version) => known.versions?.find((one) => one.version === version);
  const newest = known.versions?.[0]?.version;
  const last = rule.to ?? rule.from + 1;
  const later = isKnown(newest) && newest > last;
  return h("div", { class: "one", "data-key": rule.id },
    h("h3", {}, name(visible(rule.id)), " ", h("span", {}, versions(rule))),
    known.versions ? difference(rule.from ? find(rule.from)?.data : null,
      isKnown(rule.to) ? find(rule.to)?.data : null)
      : h("p", { class: "note" }, known.failure ?? "Loading the versions …"),
    h("div", { class: "back" },
      h("span", {}, later ? `Revert, together with the changes up to version ${newest}:`
        : "Revert:"),
      command(rule.from ? `tradewind rule rollback ${quoted(rule.id)} --to ${rule.from}`
        : `tradewind rule delete ${quoted(rule.id)}`),
      rule.from && mayWrite(fleet, rule.id)
        ? h("button", { "data-do": "rollback", "data-rule": rule.id, "data-to": rule.from },
          `Roll back to ${rule.from} …`) : null));
}
