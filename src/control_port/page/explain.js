// The form that explains a request: the rule that matches, those that do not, and the targets.

import { next } from "./commands.js";
import { h, show } from "./dom.js";
import { count, duration, isKnown, percent, shortUrl, visible } from "./format.js";
import { regionName } from "./matrix.js";
import { get } from "./requests.js";

/** Rejected rules that are named. */
const REJECTED = 20;

export async function explain(form) {
  const place = document.getElementById("explanation");
  const data = new FormData(form);
  const url = data.get("url").trim();
  const query = new URLSearchParams({
    method: data.get("method").trim().toUpperCase() || "GET",
    url: /^\w+:\/\//.test(url) ? url : `http://${url}`,
  });
  for (const line of data.get("headers").split("\n")) {
    if (line.trim()) query.append("header", line.trim());
  }
  show(place, h("p", { class: "note" }, "Looking it up …"));
  try {
    show(place, answer(await get(`v1/explain?${query}`)));
  } catch (error) {
    show(place, h("p", { class: "bad" }, `No explanation: ${visible(error.message)}`));
  }
}

function answer(found) {
  const rejected = found.rejected ?? [];
  const rule = found.rule;
  const version = found.version ? ` version ${found.version}` : "";
  return [
    h("p", { class: "answer" }, rule ? ["Rule ", h("b", {}, visible(rule)), version, " matches."]
      : "No rule matches."),
    found.why ? h("p", { class: "note" }, visible(found.why)) : null,
    rule ? destinations(found) : null,
    (found.relayProblems ?? []).map((problem) =>
      h("p", { class: "note" }, `${visible(problem.text)}. Next: `, next(problem.next))),
    (found.targets ?? []).filter((target) => target.handicap).map((target) =>
      h("p", { class: "note" },
        `Requests go farther than ${visible(shortUrl(target.url))}: ${visible(target.handicap)}.`)),
    rejected.length === 0 ? null : [
      h("h3", {}, "Rules that do not match"),
      h("dl", {}, rejected.slice(0, REJECTED).map((one) =>
        [h("dt", {}, visible(one.rule)), h("dd", {}, visible(one.why))])),
      rejected.length > REJECTED
        ? h("p", { class: "note" }, `and ${count(rejected.length - REJECTED)} more`) : null,
    ],
  ];
}

/** Each region's targets: at a node what it would choose, else where the last requests went. */
function destinations(found) {
  const own = (found.targets ?? []).filter((target) => isKnown(target.share));
  const rows = (found.regions ?? []).flatMap(({ region, targets }) =>
    targets.map((target) => ({ region, ...target })));
  const here = own.length > 0;
  if (!here && rows.length === 0) {
    return found.regions ? h("p", { class: "note" },
      "It had no requests lately. A node's dashboard shows which targets that node would choose.") : null;
  }
  return h("table", { class: "destinations" },
    h("thead", {}, h("tr", {}, [here ? "from this node to" : "from", here ? "in" : "to"]
      .map((name) => h("th", { scope: "col" }, name)),
    ["share", "latency"].map((name) => h("th", { scope: "col", class: "number" }, name)))),
    h("tbody", {}, (here ? own : rows).map((row) => h("tr", {},
      h("td", {}, here ? shortUrl(row.url) : regionName(row.region ?? "")),
      h("td", {}, here ? regionName(row.region ?? "") : shortUrl(row.url)),
      h("td", { class: "number" }, percent(row.share)),
      h("td", { class: "number" }, duration(row.latencyMs ?? row.costMs))))));
}
