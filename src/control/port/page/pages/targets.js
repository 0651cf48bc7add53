// The page of all targets: those in trouble first, and then the busiest.

import { h, name } from "../base/dom.js";
import { selectionOf } from "../base/fetched.js";
import { count, duration, plural, regionName } from "../base/format.js";
import { currentRoute } from "../base/routes.js";
import { failures, note, ruleLink, searchHead, searchNote, shortened, table } from "../base/tables.js";
import { regionHealth, regionTargetsUrl, targetLink, targetsByRegion, targetState } from "../base/targets.js";

const ROWS = 50;

export function targetsPage(fleet, ui) {
  const { targets = [], total, failure } = selectionOf("targets", fleet);
  const { shown, more } = shortened(targets, ROWS, "all targets", ui);
  const region = currentRoute().query.get("region");
  const where = region === null ? "" : ` in ${regionName(region)}`;
  return [
    searchHead(failure ? "Targets" : plural(total ?? targets.length, "target") + where, "URL, region or reason"),
    h("div", { class: "chips", "data-key": "regions" },
      targetsByRegion(fleet).map((some) => regionChip(some, some.region === region))),
    table("targets", COLUMNS, shown, { key: (target) => target.url }),
    more,
    failure ? note(failure) : searchNote(targets.length, total),
  ];
}

function regionChip(targets, isChosen) {
  const { worst } = regionHealth(targets);
  return h("a", { class: "card", href: isChosen ? "#targets" : regionTargetsUrl(targets.region),
    "aria-current": isChosen && "true" },
  h("b", {}, name(regionName(targets.region))),
  worst && h("span", { class: worst.tone }, ` ${count(worst.targets)} ${worst.text}`));
}

const users = ({ usedBy = [], rules }) => usedBy.length > 0 && [
  usedBy.map(({ rule }, at) => [at > 0 && ", ", ruleLink(rule)]),
  rules > usedBy.length && ` and ${count(rules - usedBy.length)} more`,
];

const COLUMNS = [
  { title: "target", sort: "name", cell: (target) => targetLink(target.url) },
  { title: "region", kind: "narrow", sort: "region", cell: (target) => name(regionName(target.region)) },
  { title: "state", sort: "state", cell: targetState },
  { title: "rules", cell: users },
  { title: "req/s", kind: "number", sort: "requests", cell: (target) => count(target.requestsPerSecond) },
  { title: "failed", kind: "number", sort: "failed", cell: (target) => failures(target) },
  { title: "p99", kind: "number", sort: "p99", cell: (target) => duration(target.p99Ms) },
];
