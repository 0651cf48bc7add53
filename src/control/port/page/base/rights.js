// What the reader of this page may do, as the server said with it: other buttons are not shown.

import { versionsOf } from "./fetched.js";

/** The right to each rule can take a request. */
const MAX_OWN_RULES = 10;

const { operates, silences, purges, writes, hasAllHosts } = document.getElementById("content").dataset;
const prefixes = (writes ?? "").split(" ").filter(Boolean);

/** Writes other than purges go through the orchestrator's page only. */
const isHere = (fleet) => fleet.source?.kind === "orchestrator";

export const mayOperate = (fleet) => isHere(fleet) && operates !== undefined;

const mayWrite = (fleet, rule) => isHere(fleet) && writes !== undefined
  && (prefixes.length === 0 || prefixes.some((prefix) => rule.startsWith(prefix)));

export const maySilence = (fleet, { scope, names }) => mayOperate(fleet)
  || (silences !== undefined && scope === "rule" && names.length > 0 && names.length <= MAX_OWN_RULES
    && names.every((rule) => mayRollBack(fleet, rule)));

export const mayPurge = () => purges !== undefined;

/** Whether the reader may put this host in maintenance; without one, whether there is such a host. */
export const mayMaintain = (fleet, host) => hasAllHosts !== undefined
  && [`maintenance-${host ?? ""}`, ...(host ? [] : prefixes)]
    .some((id) => id.startsWith("maintenance-") && mayWrite(fleet, id));

/** Only the server knows whether a rule has the hosts to which a token is limited. */
export const mayRollBack = (fleet, rule) =>
  mayWrite(fleet, rule) && (hasAllHosts !== undefined || versionsOf(rule, fleet).writable);
