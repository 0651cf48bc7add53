// Follows the fleet's document and shows it; one listener for each kind of event.

import * as actions from "./actions.js";
import { cache } from "./cache.js";
import { certificates } from "./certificates.js";
import { lastHour } from "./changes.js";
import { momentAfter, momentAt } from "./chart.js";
import { useCluster } from "./commands.js";
import { h, show } from "./dom.js";
import { explain } from "./explain.js";
import { duration, exactTime, visible } from "./format.js";
import { fleetTone, health } from "./health.js";
import { matrix } from "./matrix.js";
import { nodes } from "./nodes.js";
import { regionsOutOfService } from "./regions.js";
import { relays } from "./relays.js";
import { get } from "./requests.js";
import { rollouts } from "./rollouts.js";
import { rules } from "./rules.js";
import { sources } from "./sources.js";
import { firstSteps } from "./steps.js";
import { listenTogether } from "./stream.js";

/** Without a message for this long, the document counts as old. */
const STALE = 15_000;
/** Between two documents without a stream. */
const PAUSE = 2_000;
/** By how many steps a key moves within the chart. */
const CHART_KEYS = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity };

const at = (id) => document.getElementById(id);
/** What the reader has opened, typed and chosen; `moment` is the time that the chart reads out. */
const ui = { open: new Set(), change: null, filters: {}, width: 0, moment: null };
const connection = { receivedAt: null, lostAt: null };
let fleet = null;

function receive(document) {
  fleet = document;
  connection.receivedAt = Date.now();
  useCluster(fleet);
  draw();
}

function draw() {
  drawConnection();
  if (!fleet) return;
  const steps = firstSteps(fleet);
  const isEmpty = (fleet.nodesTotal ?? fleet.nodes?.length ?? 0) === 0;
  ui.width = at("content").clientWidth;
  document.body.classList.toggle("unwell", fleetTone(fleet) !== "good"
    && (fleet.healthy === false || fleet.traffic?.requestsPerSecond > 0));
  show(at("source"), source());
  show(at("health"), isEmpty && steps.length && fleet.healthy !== false ? [] : health(fleet, ui));
  show(at("start"), steps);
  show(at("regions"), regionsOutOfService(fleet));
  show(at("rollouts"), rollouts(fleet));
  show(at("traffic"), matrix(fleet, ui));
  show(at("hour"), isEmpty ? [] : lastHour(fleet, ui));
  show(at("nodes"), nodes(fleet, ui));
  show(at("rules"), rules(fleet, ui));
  show(at("cache"), cache(fleet, ui));
  show(at("certificates"), certificates(fleet, ui));
  show(at("relays"), relays(fleet, ui));
  show(at("sources"), sources(fleet, ui));
  for (const section of document.querySelectorAll("main > section")) {
    section.hidden = section.childElementCount === 0 || (section.id === "explain" && isEmpty);
    const link = document.querySelector(`nav a[href="#${section.id}"]`);
    if (link) link.hidden = section.hidden;
  }
  actions.redraw(fleet);
}

function source() {
  const { source: from, cluster, position } = fleet;
  return [
    h("span", {}, from?.kind === "node" ? "node " : "orchestrator ", h("bdi", {},
      visible(from?.name))),
    cluster ? h("span", {}, `cluster ${visible(cluster).slice(0, 8)}`) : null,
    position ? h("span", {}, `revision ${position.revision}`) : null,
    from?.programVersion ? h("span", {}, `Tradewind ${visible(from.programVersion)}`) : null,
  ];
}

function drawConnection() {
  const silence = Date.now() - (connection.receivedAt ?? Date.now());
  const isLost = connection.lostAt !== null;
  document.body.classList.toggle("lost", isLost);
  const said = isLost
    ? `No connection since ${exactTime(connection.lostAt)}, trying again`
    : !fleet ? "Connecting …"
      : fleet.ageMs > STALE ? `Data of ${duration(fleet.ageMs)} ago`
        : silence > STALE ? `No change for ${duration(silence)}` : "Live";
  const kind = isLost ? "bad" : fleet?.ageMs > STALE ? "warn" : "good";
  show(at("link"), h("span", { class: `link ${kind}`, role: "status" }, said));
  const loading = fleet ? null : document.querySelector(".loading");
  if (loading) loading.textContent = isLost ? "No answer from this address" : "Loading …";
}

function follow() {
  listenTogether((kind, text) => {
    if (kind === "fleet") {
      connected();
      receive(JSON.parse(text));
    } else if (kind === "open") connected();
    else if (kind === "lost") disconnected();
    // The browser does not try again after a refusal.
    else setTimeout(poll, PAUSE);
  });
}

// A page that the browser has kept shows again, and has left the stream.
addEventListener("pageshow", ({ persisted }) => { if (persisted) poll(); });

/** One document without the stream, which may not exist or not pass a proxy; then the stream. */
function poll() {
  get("v1/fleet").then((document) => { connected(); receive(document); }, disconnected)
    .finally(follow);
}

function connected() {
  connection.lostAt = null;
  drawConnection();
}

function disconnected() {
  connection.lostAt ??= Date.now();
  drawConnection();
}

/** Moves the view and the keyboard's focus to this element. */
function goTo(element) {
  element?.focus({ preventScroll: true });
  element?.scrollIntoView({ block: "center" });
}

function readChartAt(moment) {
  if (moment === ui.moment) return;
  ui.moment = moment;
  show(at("hour"), lastHour(fleet, ui));
}

const clicks = {
  toggle({ open }) {
    if (!ui.open.delete(open)) ui.open.add(open);
    draw();
  },
  change({ revision }) {
    ui.change = ui.change === Number(revision) ? null : Number(revision);
    draw();
    at(`change-${ui.change}`)?.scrollIntoView({ block: "nearest", behavior: "smooth" });
  },
  cause({ revision }) {
    ui.change = Number(revision);
    draw();
    goTo(at(`change-${revision}`)?.querySelector("button"));
  },
  rule({ rule }) {
    const field = document.querySelector("[data-filter=rules]");
    if (field) field.value = "";
    ui.filters.rules = "";
    ui.open.add(`rule ${rule}`);
    draw();
    goTo(at(`rule-${rule}`));
  },
  drain: ({ node }) => actions.drain(node),
  undrain: ({ node }) => actions.undrain(node),
  rollback: ({ rule, to }) => actions.rollback(rule, Number(to)),
  confirm: () => actions.confirm(),
  async copy({ text }, button) {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // Browsers have no clipboard on pages without TLS, except on loopback.
      const code = button.parentElement.querySelector("code");
      getSelection().selectAllChildren(code);
      if (!document.execCommand("copy")) return;
    }
    at("said").textContent = "Copied";
    setTimeout(() => { at("said").textContent = ""; }, 1_500);
  },
};

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-do]");
  if (button && !button.disabled) clicks[button.dataset.do]?.(button.dataset, button);
});

document.addEventListener("input", ({ target }) => {
  if (!target.dataset.filter) return;
  ui.filters[target.dataset.filter] = target.value;
  draw();
});

for (const kind of ["pointermove", "pointerdown"]) {
  document.addEventListener(kind, ({ target, clientX }) => {
    const left = target.closest?.("[data-chart]")?.getBoundingClientRect().left;
    readChartAt(left === undefined ? null : momentAt(fleet, clientX - left, ui));
  });
}

at("hour").addEventListener("keydown", (event) => {
  if (!event.target.matches("[data-chart]") || event.altKey || event.metaKey) return;
  if (event.key === "Escape") readChartAt(null);
  if (!Object.hasOwn(CHART_KEYS, event.key)) return;
  event.preventDefault();
  readChartAt(momentAfter(fleet, CHART_KEYS[event.key], ui));
});

at("hour").addEventListener("focusout", ({ target }) => {
  if (target.matches("[data-chart]")) readChartAt(null);
});

at("explain-form").addEventListener("submit", (event) => {
  event.preventDefault();
  if (fleet) explain(event.target);
});

document.addEventListener("redraw", draw);
new ResizeObserver(() => { if (at("content").clientWidth !== ui.width) draw(); })
  .observe(at("content"));
setInterval(drawConnection, 1_000);
drawConnection();
poll();
