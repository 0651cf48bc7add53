// What surrounds every page: the navigation, the state of the connection, and the tab's title and icon.

import { isOutage } from "./base/conditions.js";
import { h, name, show } from "./base/dom.js";
import { duration, exactTime, visible } from "./base/format.js";
import { problemTone } from "./base/headlines.js";
import { currentRoute } from "./base/routes.js";
import { isTrouble } from "./base/tables.js";
import { cachePage } from "./pages/cache.js";
import { certificatesPage } from "./pages/certificates.js";
import { changePage, changesPage } from "./pages/changes.js";
import { fleetTone, headline } from "./pages/health.js";
import { problemsPage } from "./pages/journal.js";
import { nodePage } from "./pages/node.js";
import { nodesPage } from "./pages/nodes.js";
import { overview } from "./pages/overview.js";
import { relaysPage } from "./pages/relays.js";
import { rulePage } from "./pages/rule.js";
import { rulesPage } from "./pages/rules.js";
import { sourcesPage } from "./pages/sources.js";
import { targetPage } from "./pages/target.js";
import { targetsPage } from "./pages/targets.js";
import { trafficPage } from "./pages/traffic.js";

/** Without a message for this long, the document counts as old. */
const STALE = 15_000;

/** The pages by the first part of their URLs. `detail` shows the subject that the second part names. */
const PAGES = new Map([
  ["", { title: "Overview", page: overview }],
  ["problems", { title: "Problems", page: problemsPage }],
  ["traffic", { title: "Traffic", page: trafficPage }],
  ["nodes", { title: "Nodes", page: nodesPage, detail: nodePage }],
  ["rules", { title: "Rules", page: rulesPage, detail: rulePage }],
  ["targets", { title: "Targets", page: targetsPage, detail: targetPage }],
  ["changes", { title: "Changes", page: changesPage, detail: changePage }],
  ["cache", { title: "Cache", page: cachePage, isUnused: (it) => !it.cache && !it.purges?.length }],
  ["certificates", { title: "Certificates", page: certificatesPage,
    isUnused: (it) => !it.certificates?.length }],
  ["relays", { title: "Relays", page: relaysPage, isUnused: (it) => !it.relays?.length }],
  ["sources", { title: "Sync", page: sourcesPage, isUnused: (it) => !it.sources?.length }],
  // Its form is in index.html, and so keeps what was typed.
  ["explain", { title: "Explain", page: () => h("h2", {}, "Explain a request") }],
]);

const at = (id) => document.getElementById(id);

/** An unknown URL shows the overview. */
function chosenPage() {
  const { page, subject } = currentRoute();
  const key = PAGES.has(page) ? page : "";
  return { ...PAGES.get(key), key, subject: PAGES.get(key).detail ? subject : "" };
}

export function drawPage(fleet, ui) {
  const { key, subject, page, detail } = chosenPage();
  document.body.classList.toggle("unwell", fleetTone(fleet) === "bad"
    || ((fleet.trafficTone ?? "good") !== "good" && fleet.traffic?.requestsPerSecond > 0));
  show(at("source"), source(fleet));
  show(at("pages"), navigation(key, fleet));
  show(at("page"), h("div", { class: key ? "page" : "overview", "data-key": `${key}/${subject}` },
    subject ? detail(subject, fleet, ui) : page(fleet, ui)));
  at("explainer").hidden = key !== "explain";
}

function navigation(chosen, fleet) {
  const problems = (fleet.problems ?? []).map(problemTone).filter(isTrouble).length;
  return [...PAGES].filter(([key, { isUnused }]) => key === chosen || !isUnused?.(fleet))
    .map(([key, { title }]) => h("a",
      { href: `#${key}`, "data-key": title, "aria-current": key === chosen && "page" },
      title, key === "problems" && problems > 0 && h("b", { class: fleetTone(fleet) }, ` ${problems}`)));
}

function source(fleet) {
  const { source: from, cluster, position } = fleet;
  return [
    h("span", {}, from?.kind === "node" ? "node " : "orchestrator ", name(visible(from?.name))),
    isOutage(fleet) && h("span", { class: "warn" }, "without an orchestrator"),
    cluster && h("span", {}, `fleet ${visible(cluster).slice(0, 8)}`),
    position && h("span", {}, `revision ${position.revision}`),
    from?.programVersion && h("span", {}, `Tradewind ${visible(from.programVersion)}`),
  ];
}

/** This also runs in hidden tabs, whose title and icon have to show an incident. */
export function drawStatus(fleet, connection) {
  const isLost = connection.lostAt !== null;
  document.body.classList.toggle("lost", isLost);
  const [tone, said] = connectionState(fleet, connection);
  show(at("link"), h("span", { class: `link ${tone}`, role: "status" }, said));
  const loading = document.querySelector(".loading");
  if (loading) loading.textContent = isLost ? "No answer from this address" : "Loading …";

  const { title, subject } = chosenPage();
  const incident = isLost ? "No connection"
    : fleet && (fleetTone(fleet) === "bad" || isOutage(fleet)) && headline(fleet);
  document.title = [incident && `⚠ ${incident}`, visible(subject), title, "Tradewind"]
    .filter(Boolean).join(" · ");
  const icon = incident ? "page/incident.svg" : "page/icon.svg";
  if (at("icon").getAttribute("href") !== icon) at("icon").setAttribute("href", icon);
}

function connectionState(fleet, { lostAt, receivedAt }) {
  if (lostAt !== null) return ["bad", `No connection since ${exactTime(lostAt)}, trying again`];
  if (!fleet) return ["off", "Connecting …"];
  if (fleet.ageMs > STALE) return ["warn", `Data of ${duration(fleet.ageMs)} ago`];
  const silence = Date.now() - receivedAt;
  return silence > STALE ? ["warn", `No update for ${duration(silence)}`] : ["good", "Live"];
}
