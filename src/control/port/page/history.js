// The versions of rules, fetched when they are looked at.

import { command } from "./commands.js";
import { visible } from "./format.js";
import { get } from "./requests.js";
import { quoted } from "./shell.js";

const histories = new Map();
/** Rules whose versions are kept. */
const KEPT = 50;

/**
 * `{ versions }`, newest first, or why there are none yet. Fetched again after a change: callers give
 * the newest document.
 */
export function versionsOf(id, fleet) {
  if (fleet.source?.kind === "node") {
    return {
      failure: ["The orchestrator has the versions: ", command(`tradewind rule history ${quoted(id)}`)],
    };
  }
  const current = (fleet.rules ?? []).find((rule) => rule.id === id)?.version;
  const revision = (fleet.changes ?? []).find((change) =>
    change.rules?.some((rule) => rule.id === id))?.revision;
  const mark = `${current} ${revision}`;
  const found = histories.get(id);
  if (found?.mark === mark) return found;
  const fresh = { mark, versions: found?.versions };
  histories.delete(id);
  histories.set(id, fresh);
  if (histories.size > KEPT) histories.delete(histories.keys().next().value);
  get(`v1/history?rule=${encodeURIComponent(id)}`)
    .then((answer) => { fresh.versions = answer.versions ?? []; })
    .catch((error) => {
      fresh.failure = `The versions of this rule cannot be read: ${visible(error.message)}`;
    })
    .finally(() => document.dispatchEvent(new Event("redraw")));
  return fresh;
}
