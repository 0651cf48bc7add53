// A problem in a few words. The server words, groups and ranks the problems. Uses no DOM.

import { visible } from "./format.js";

export const REFUSING_KINDS = ["refusals_rose", "credentials_refused", "limit_refuses_most", "mostly_refused"];

/** The `subject`, the `title`, and both as a `headline`. A journal entry may have only the text. */
export function summary({ subject, text, title = text, rule, node, region }) {
  return {
    subject: visible(subject ?? rule ?? node ?? region ?? "fleet"),
    title: visible(title),
    headline: visible(subject ? `${subject} ${title}` : title),
  };
}

export const problemTone = ({ severity }) => ({ error: "bad", warning: "warn" })[severity] ?? "off";

/** The colour of the requests that a problem reports, even if it is only a notice. */
export const lossTone = ({ severity }) => (severity === "error" ? "bad" : "warn");

export const concernsRule = ({ rule, rules = [], publicRules = [] }, id) =>
  rule === id || rules.includes(id) || publicRules.includes(id);
