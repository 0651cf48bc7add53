// Writes, each with a preview: draining a node, and writing an earlier version of a rule again.

import { difference } from "./diff.js";
import { h, show } from "./dom.js";
import { count, percent, plural, visible } from "./format.js";
import { command } from "./commands.js";
import { versionsOf } from "./history.js";
import { post } from "./requests.js";
import { operand, quoted } from "./shell.js";

const dialog = () => document.getElementById("dialog");
/** What the open dialog does, and how it looks now. */
let open = null;
/** The newest document: what is previewed follows it. */
let fleet = null;

export function drain(name) {
  preview({
    title: `Drain ${visible(name)}`,
    path: `v1/nodes/${encodeURIComponent(name)}/drain`,
    command: `tradewind drain ${operand(name)}`,
    done: `${visible(name)} is draining.`,
    body: () => drainEffect(name),
  });
}

export function undrain(name) {
  preview({
    title: `Undrain ${visible(name)}`,
    path: `v1/nodes/${encodeURIComponent(name)}/undrain`,
    command: `tradewind undrain ${operand(name)}`,
    done: `${visible(name)} accepts traffic again.`,
    body: () => h("p", {}, "Its readiness check succeeds again, and load balancers send it new "
      + "connections."),
  });
}

export function rollback(rule, to) {
  preview({
    title: `Roll back ${visible(rule)} to version ${to}`,
    path: () => {
      // What was previewed: a change meanwhile makes the write fail.
      const from = versionsOf(rule, fleet).versions?.[0]?.version;
      const only = from === undefined ? "" : `&from=${from}`;
      return `v1/rules/${encodeURIComponent(rule)}/rollback?to=${to}${only}`;
    },
    command: `tradewind rule rollback ${quoted(rule)} --to ${to}`,
    done: `${visible(rule)} has the contents of version ${to} again.`,
    body: () => {
      const known = versionsOf(rule, fleet);
      if (!known.versions) return h("p", {}, known.failure ?? "Loading the versions …");
      const [newest] = known.versions;
      const wanted = known.versions.find((one) => one.version === to);
      return [
        h("p", {}, newest ? `The contents of version ${to} become version ${newest.version + 1}, `
          + "at all nodes at once." : ""),
        difference(newest?.data, wanted?.data),
      ];
    },
  });
}

function drainEffect(name) {
  const node = fleet.nodes?.find((one) => one.name === name);
  const others = (fleet.nodes ?? []).filter((one) => one.name !== name
    && one.region === node?.region && one.state === "live");
  const share = node?.requestsPerSecond / fleet.traffic?.requestsPerSecond;
  const place = node?.region ? `in ${visible(node.region)}` : "in its region";
  return [
    h("p", {}, "Its readiness check fails from now on, so that load balancers send new connections "
      + "to other nodes. Open requests are finished."),
    node?.requestsPerSecond > 0 ? h("p", {}, `It serves ${count(node.requestsPerSecond)} requests/s, `
      + `${percent(share)} of the fleet’s.`) : null,
    others.length > 0
      ? h("p", {}, `${plural(others.length, "other node")} ${place} can take over: `
        + `${others.slice(0, 5).map((one) => visible(one.name)).join(", ")}`
        + `${others.length > 5 ? " …" : "."}`)
      : h("p", { class: "warn" }, `No other healthy node ${place} is known: its clients go to `
        + "other regions."),
  ];
}

function preview(action) {
  open = { ...action, state: "asking" };
  dialog().onclose = () => { open = null; };
  redraw(fleet);
  dialog().showModal();
}

/** Shows the open dialog as it is now, with this document. */
export function redraw(newest) {
  fleet = newest;
  if (!open) return;
  const isBusy = open.state === "writing";
  const isDone = open.state === "done";
  show(dialog(), h("form", { method: "dialog" },
    h("h2", { id: "dialog-title" }, open.title),
    isDone ? h("p", { class: "good", role: "status" }, open.done) : open.body(),
    open.failure ? h("p", { class: "bad", role: "alert" }, open.failure) : null,
    isDone ? null : h("div", { class: "same" }, h("span", {}, "The same by hand:"),
      command(open.command)),
    h("div", { class: "buttons" },
      isDone ? null : h("button", { type: "button", class: "main", "data-do": "confirm",
        disabled: isBusy }, isBusy ? "Writing …" : open.title.split(" to version")[0]),
      h("button", { value: "close" }, isDone ? "Close" : "Cancel"))));
  // The button that had the focus is gone.
  if (isDone) dialog().querySelector("button[value=close]").focus();
}

export async function confirm() {
  const action = open;
  action.state = "writing";
  action.failure = null;
  redraw(fleet);
  try {
    await post(typeof action.path === "function" ? action.path() : action.path);
    action.state = "done";
  } catch (error) {
    action.state = "asking";
    action.failure = `Not done: ${visible(error.message)}`;
  }
  if (open === action) redraw(fleet);
}
