// Follows the fleet's document and shows it; one listener for each kind of event.

import { useCluster } from "./base/commands.js";
import { drawDialog, openDialog } from "./base/dialog.js";
import { get } from "./base/requests.js";
import { parameter, setParameter } from "./base/routes.js";
import { listenTogether } from "./base/stream.js";
import { drawPage, drawStatus } from "./frame.js";
import { momentAfter, momentAt } from "./graphics/chart.js";
import { drawnRegions } from "./graphics/picture.js";
import { explain } from "./pages/explain.js";

/** Between two documents without a stream. */
const PAUSE = 2_000;
/** By how many steps a key moves within the chart. */
const CHART_KEYS = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity };

const at = (id) => document.getElementById(id);
/**
 * What the reader has opened or closed, and the sizes to draw for. `moment` is the time that the chart reads
 * out, `spread` names the animation of a new revision, and `chosen` is the key of the node or region
 * whose links stand out.
 */
const ui = {
  open: new Map(), width: 0, pictureSize: { x: 900, y: 450 }, moment: null, spread: null, chosen: null,
};
const connection = { receivedAt: null, lostAt: null };
let fleet = null;
let isFollowingLink = false;

function receive(document) {
  if (fleet && fleet.position?.revision !== document.position?.revision) ui.spread = Date.now();
  const isFirst = !fleet;
  fleet = { ...document, problems: document.problems?.filter((problem) => !problem.partOf) };
  connection.receivedAt = Date.now();
  useCluster(fleet);
  draw();
  if (isFirst) revealCurrentTab();
}

function draw() {
  drawConnection();
  // A hidden tab fetches no details.
  if (!fleet || (document.hidden && ui.width > 0)) return;
  ui.width ||= at("page").clientWidth;
  drawPage(fleet, ui);
  if ([measureChart(), measurePicture()].includes(true)) drawPage(fleet, ui);
  drawDialog(fleet);
}

function measureChart() {
  const before = ui.width;
  ui.width = document.querySelector(".chart")?.clientWidth ?? before;
  return ui.width !== before;
}

/** Only a new size of the window places the regions again. A headline that grows just scales them. */
function measurePicture() {
  const canvas = document.querySelector(".canvas");
  const measuredFor = `${innerWidth} ${innerHeight} ${drawnRegions(fleet).length}`;
  if (!canvas || ui.measuredFor === measuredFor) return false;
  Object.assign(ui, { measuredFor, pictureSize: { x: canvas.clientWidth, y: canvas.clientHeight } });
  return true;
}

/** On a phone, the navigation scrolls sideways. */
function revealCurrentTab() {
  at("tabs").scrollLeft = document.querySelector("nav [aria-current]")?.offsetLeft - at("tabs").clientWidth / 3;
}

const drawConnection = () => drawStatus(fleet, connection);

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

function readChartAt(moment) {
  if (moment === ui.moment) return;
  ui.moment = moment;
  draw();
}

const clicks = {
  toggle({ open }, element) {
    ui.open.set(open, !element.matches("[aria-expanded=true], :has([aria-expanded=true])"));
    draw();
  },
  sort({ sort }) {
    setParameter("sort", sort);
    draw();
  },
  choose({ parameter: key, value }) {
    setParameter(key, value);
    draw();
  },
  history: () => document.querySelector("[data-key=History]")?.scrollIntoView(),
  replay() {
    ui.spread = Date.now();
    draw();
  },
  skip: () => at("content").focus(),
  act: ({ action, values }) => openDialog(action, JSON.parse(values)),
  close: () => at("dialog").close(),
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
  const button = event.target.closest("a, [data-do]");
  if (button && !button.disabled) clicks[button.dataset.do]?.(button.dataset, button);
  // The browser restores the position itself when it goes back.
  const opensHere = !event.ctrlKey && !event.metaKey && !event.shiftKey;
  isFollowingLink = opensHere && Boolean(event.target.closest("a"));
});

addEventListener("hashchange", () => {
  Object.assign(ui, { spread: null, chosen: null });
  at("dialog").close();
  draw();
  revealCurrentTab();
  const search = document.querySelector("[name=search]");
  if (search) search.value = parameter("search");
  at("content").focus({ preventScroll: true });
  if (isFollowingLink) scrollTo(0, 0);
  isFollowingLink = false;
});

document.addEventListener("input", ({ target }) => {
  if (target.name !== "search") return;
  setParameter("search", target.value);
  draw();
});

for (const kind of ["pointermove", "pointerdown"]) {
  document.addEventListener(kind, ({ target, clientX }) => {
    const left = target.closest?.("[data-chart]")?.getBoundingClientRect().left;
    readChartAt(left === undefined ? null : momentAt(clientX - left));
  });
}

for (const kind of ["pointerover", "focusin"]) {
  document.addEventListener(kind, ({ target }) => {
    const chosen = target.closest?.(".canvas a")?.dataset.key ?? null;
    if (chosen === ui.chosen) return;
    ui.chosen = chosen;
    draw();
  });
}

at("page").addEventListener("keydown", (event) => {
  if (!event.target.matches("[data-chart]") || event.altKey || event.metaKey) return;
  if (event.key === "Escape") readChartAt(null);
  if (!Object.hasOwn(CHART_KEYS, event.key)) return;
  event.preventDefault();
  readChartAt(momentAfter(ui.moment, CHART_KEYS[event.key]));
});

at("page").addEventListener("focusout", ({ target }) => {
  // Not at once: the chart also loses the focus while another page replaces it.
  if (target.matches("[data-chart]")) queueMicrotask(() => readChartAt(null));
});

at("explain-form").addEventListener("submit", (event) => {
  event.preventDefault();
  if (fleet) explain(event.target);
});

document.addEventListener("redraw", draw);
document.addEventListener("visibilitychange", draw);
addEventListener("resize", draw);
setInterval(drawConnection, 1_000);
drawConnection();
poll();
