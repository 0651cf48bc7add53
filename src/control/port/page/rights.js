// What the reader of this page may do, as the server said with it: other buttons are not shown.

const { operates, writes } = document.getElementById("content").dataset;
const prefixes = (writes ?? "").split(" ").filter(Boolean);

/** Writes go through the orchestrator's page only. */
const isHere = (fleet) => fleet.source?.kind === "orchestrator";

export const mayOperate = (fleet) => isHere(fleet) && operates !== undefined;

export const mayWrite = (fleet, rule) => isHere(fleet) && writes !== undefined
  && (prefixes.length === 0 || prefixes.some((prefix) => rule.startsWith(prefix)));
