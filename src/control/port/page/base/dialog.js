// The buttons of the actions, and the dialog that previews and confirms each of them.

import { ACTIONS } from "./actions.js";
import { command } from "./commands.js";
import { h, show, withCode } from "./dom.js";
import { post } from "./requests.js";

const dialog = document.getElementById("dialog");
/** The open action with its `values`, its `stage` and its `failure` or `answer`. */
let open = null;
/** The newest document: the preview follows it. */
let fleet = null;

/** Nothing if the reader may not do it here. `values` preset the fields of the dialog. */
export function actionButton(action, values, current) {
  return ACTIONS[action].isAllowed(current, values) && h("button", { "data-do": "act",
    "data-action": action, "data-values": JSON.stringify(values) }, `${ACTIONS[action].label} …`);
}

export const actionOrCommand = (action, values, current) =>
  actionButton(action, values, current) || commands(ACTIONS[action], values);

const commands = (action, values) => [action.command(values)].flat().map(command);

export function openDialog(action, values) {
  open = { action: ACTIONS[action], values, stage: "asking" };
  dialog.replaceChildren();
  drawDialog(fleet);
  dialog.showModal();
}

export function drawDialog(newest) {
  fleet = newest;
  if (!open) return;
  const { action, values, stage, failure, answer } = open;
  const request = stage !== "done" && action.request(values, fleet);
  show(dialog, h("form", {},
    h("h2", { id: "dialog-title" }, action.title(values)),
    stage === "done" ? [
      failure ? h("p", { class: "bad", role: "alert" }, withCode(failure))
        : h("p", { class: "good", role: "status" }, action.done(values, answer)),
      answer?.warnings?.map((warning) => h("p", { class: "warn" }, withCode(warning))),
    ] : [
      h("div", { class: "fields" }, action.fields?.(values, fleet).map((one) => field(one, values))),
      h("div", {}, action.preview(values, fleet)),
      h("div", { class: "same" }, request && ["The same by hand:", commands(action, values)]),
      h("p", { class: "bad", role: "alert" }, failure && withCode(failure)),
    ],
    h("div", { class: "buttons", "data-key": "buttons" },
      stage !== "done" && h("button", { class: "main", "data-key": "confirm",
        disabled: stage === "writing" || !request }, stage === "writing" ? "Writing …" : action.label),
      h("button", { type: "button", "data-do": "close", "data-key": "close",
        autofocus: !action.fields }, stage === "done" ? "Close" : "Cancel"))));
}

/** A text field with `suggestions`, or a choice among `options`. */
function field({ key, label, options, suggestions = [], placeholder }, values) {
  return h("label", { "data-key": key }, label, options
    ? h("select", { name: key }, options.map(([value, text]) =>
      h("option", { value, "data-key": `is ${value}`, selected: value === values[key] }, text)))
    : [
      h("input", { name: key, value: values[key], placeholder, list: `suggested-${key}`,
        autocomplete: "off", spellcheck: "false" }),
      h("datalist", { id: `suggested-${key}` }, suggestions.map((value) => h("option", { value }))),
    ]);
}

dialog.addEventListener("close", () => {
  if (dialog.open) return;
  open = null;
  // The action may have removed the button that opened the dialog.
  if (!document.activeElement.closest("main")) document.querySelector("main").focus({ preventScroll: true });
});

dialog.addEventListener("input", ({ target }) => {
  open.values[target.name] = target.value.trim();
  open.failure = null;
  drawDialog(fleet);
});

dialog.addEventListener("submit", async (event) => {
  event.preventDefault();
  const confirmed = Object.assign(open, { stage: "writing", failure: null });
  const requests = [open.action.request(open.values, fleet)].flat();
  drawDialog(fleet);
  try {
    for (const { path, body } of requests) {
      confirmed.answer = await post(path, body).catch((error) => {
        // The change has taken effect, so the remaining requests are still sent.
        if (error.code !== "applied_not_stored") throw error;
        confirmed.failure = `Not stored: ${error.message}`;
      });
    }
    confirmed.stage = "done";
  } catch (error) {
    Object.assign(confirmed, { failure: `Not done: ${error.message}`, stage: "asking" });
  }
  drawDialog(fleet);
  // The button that had the focus was disabled.
  if (open === confirmed) dialog.querySelector("[data-do=close]").focus();
});
