// Commands that can be copied. `shell.js` decides what they say.

import { h, withCode } from "./dom.js";
import { visible } from "./format.js";
import { addressed, serversOf, splitAdvice } from "./shell.js";

let servers = {};

/** From now on, commands lead to the cluster of this document. */
export function useCluster(fleet) {
  servers = serversOf(fleet, location);
}

/** The next step: its prose, and its command for copying. */
export function next(text, given) {
  const advice = splitAdvice(text ?? "", given);
  const parts = [prose(advice.before), advice.command && command(advice.command), prose(advice.after)];
  return parts.filter(Boolean).flatMap((part, at) => (at > 0 ? [" ", part] : part));
}

const prose = (text) => (text ? h("span", { class: "next" }, withCode(text)) : null);

/** One command; without a button if it would not run, or not reach this cluster. */
export function command(text) {
  const parts = addressed(text, servers);
  if (!parts) return h("span", { class: "command" }, h("code", {}, visible(text)));
  const [start, server, end] = parts;
  return h("span", { class: "command" },
    h("code", {}, start, server && [" ", h("span", { class: "off" }, server.trim())], end),
    copyButton(parts.join(""), `Copy ${start}${end}`));
}

/** Several lines, which name their server themselves. */
export function block(text) {
  return h("div", { class: "block" }, h("pre", { tabindex: 0 }, h("code", {}, text)),
    copyButton(text));
}

const copyButton = (text, label) =>
  h("button", { type: "button", "data-do": "copy", "data-text": text, "aria-label": label }, "Copy");
