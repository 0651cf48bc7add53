// The form that explains a request: the verdict, the phases that lead to it, and the targets.
//
// The server words the verdict and the steps, so `tradewind explain` prints the same text.

import { next } from "../base/commands.js";
import { h, show, withCode } from "../base/dom.js";
import { count, duration, isKnown, percent, regionName, shortUrl, time, visible } from "../base/format.js";
import { get } from "../base/requests.js";
import { ruleLink } from "../base/tables.js";

/** Rejected rules that are named. */
const REJECTED = 20;
/** The colours of the results of steps. */
const TONES = { refuses: "bad", depends: "warn" };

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
  for (const key of ["client", "port"]) {
    const value = data.get(key)?.trim();
    if (value) query.set(key, value);
  }
  show(place, h("p", { class: "note" }, "Looking it up …"));
  try {
    show(place, answer(await get(`v1/explain?${query}`)));
  } catch (error) {
    show(place, h("p", { class: "bad" }, `No explanation: ${visible(error.message)}`));
  }
}

function answer(found) {
  const { verdict, steps } = found;
  const rejected = found.rejected ?? [];
  const skipped = steps.filter((step) => step.result === "skipped");
  const isRefused = steps.some((step) => step.result === "refuses");
  return [
    h("p", { class: isRefused ? "answer bad" : "answer" }, sentence(verdict.text)),
    verdict.next ? h("p", { class: "note" }, "Next: ", next(verdict.next)) : null,
    stepList(steps.filter((step) => step.result !== "skipped")),
    verdict.forwarded
      ? [destinations(found), places(found), poolSources(found), targetProblems(found), changes(found)] : null,
    found.notes.map((note) => h("p", { class: "note" }, sentence(note))),
    skipped.length === 0 ? null : [h("h3", {}, "Filters that do not apply"), stepList(skipped)],
    rejected.length === 0 ? null : [
      h("h3", {}, "Rules that do not match"),
      h("dl", {}, rejected.slice(0, REJECTED).map((one) =>
        [h("dt", {}, ruleLink(one.rule)), h("dd", {}, visible(one.why))])),
      rejected.length > REJECTED
        ? h("p", { class: "note" }, `and ${count(rejected.length - REJECTED)} more`) : null,
    ],
  ];
}

/** Each phase with the rule or site that it comes from, and its result. */
function stepList(steps) {
  return h("dl", {}, steps.map((step) => [
    h("dt", {}, h("code", {}, visible(step.phase)),
      step.from ? h("div", { class: "off" }, `${step.fromKind} `, ruleLink(step.from)) : null),
    h("dd", { class: TONES[step.result] }, withCode(step.text)),
  ]));
}

/** The share of each place at a node, and the numbers that decide it. */
function places(found) {
  return (found.places ?? []).map(({ name, set, share, text }) => h("p", { class: "note" },
    `${shortUrl(set ? `${name} (${set})` : name)} gets ${percent(share)}: it ${visible(text)}.`));
}

/** The last changes in the rule's load balancing at a node. */
const changes = (found) => (found.balanceChanges ?? []).map(({ at, text }) =>
  h("p", { class: "note" }, `${time(at)}: ${visible(text)}.`));

/** The targets that come from pools, by the rule that added them. */
function poolSources(found) {
  const urls = new Map();
  for (const { url, pool, addedBy } of found.poolTargets ?? found.targets ?? []) {
    if (!addedBy) continue;
    const source = `Rule ${addedBy} adds to pool ${pool}`;
    if (!urls.has(source)) urls.set(source, []);
    urls.get(source).push(shortUrl(url));
  }
  return [...urls].map(([source, added]) =>
    h("p", { class: "note" }, visible(`${source}: ${added.join(", ")}.`)));
}

/** What is wrong with the targets and with the relays that lead to them. */
function targetProblems(found) {
  const about = (key, text) => (found.targets ?? []).filter((target) => target[key]).map((target) =>
    h("p", { class: "note" }, `${text} ${visible(shortUrl(target.url))}: ${visible(target[key])}.`));
  return [
    (found.relayProblems ?? []).map((problem) =>
      h("p", { class: "note" }, `${visible(problem.text)}. Next: `, next(problem.next))),
    about("leftOut", "This node leaves out"),
    about("relaysDisagree", "The relays disagree about"),
    about("handicap", "Requests go farther than"),
  ];
}

const sentence = (text) => withCode(`${text.charAt(0).toUpperCase()}${text.slice(1)}.`);

/** Each region's targets: at a node what it would choose, else where the last requests went. */
function destinations(found) {
  const own = (found.targets ?? []).filter((target) => isKnown(target.share) && !target.leftOut);
  const rows = (found.regions ?? []).flatMap(({ region, targets }) =>
    targets.map((target) => ({ region, ...target })));
  const here = own.length > 0;
  if (!here && rows.length === 0) {
    return found.regions ? h("p", { class: "note" },
      "It had no requests lately. A node's dashboard shows which targets that node would choose.") : null;
  }
  return h("table", { class: "destinations" },
    h("thead", {}, h("tr", {}, [here ? "from this node to" : "from", here ? "in" : "to"]
      .map((title) => h("th", { scope: "col" }, title)),
    ["share", "latency"].map((title) => h("th", { scope: "col", class: "number" }, title)))),
    h("tbody", {}, (here ? own : rows).map((row) => h("tr", {},
      h("td", {}, here ? shortUrl(row.url) : regionName(row.region ?? ""),
        row.level ? h("small", {}, ` ${visible(row.level)}`) : null),
      h("td", {}, here ? regionName(row.region ?? "") : shortUrl(row.url)),
      h("td", { class: "number" }, percent(row.share)),
      h("td", { class: "number" }, duration(row.latencyMs ?? row.costMs))))));
}
