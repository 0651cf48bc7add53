// New versions that take over the fleet in stages: how far they are, and what they wait for.

import { command } from "../base/commands.js";
import { h } from "../base/dom.js";
import { plural, time, visible } from "../base/format.js";
import { operand } from "../base/shell.js";
import { ruleLink, section, table } from "../base/tables.js";

/** Rules of one rollout that are named. */
const RULES = 3;

export const rollouts = (all = []) => section(`${plural(all.length, "rollout")} under way`,
  table("rollouts", COLUMNS, all, { key: (rollout) => rollout.id }));

const COLUMNS = [
  { title: "rules", cell: ({ rules = [], rulesTotal, began, author }) => [
    rules.slice(0, RULES).map((id, at) => [at > 0 && ", ", ruleLink(id)]),
    rulesTotal > RULES && ` and ${rulesTotal - RULES} more`,
    h("small", {}, ` since ${time(began)}`, author && `, ${visible(author)}`),
  ] },
  { title: "stage", cell: ({ stage, stageNumber, stages }) =>
    `stage ${stageNumber} of ${stages}${stage ? `: ${visible(stage)}` : ""}` },
  { title: "nodes", cell: ({ nodesNew, nodes }) => [`${nodesNew} of ${nodes} have the new version`,
    h("div", { class: "bar", vars: { share: nodesNew / nodes || 0 } })] },
  { title: "waits for", cell: (it) =>
    h("span", { class: it.state === "paused" || it.unclear ? "warn" : null }, visible(it.detail)) },
  { title: "stop", cell: ({ id }) => command(`tradewind rollout abort ${operand(id)}`) },
];
