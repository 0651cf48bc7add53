// Commands as text for a POSIX shell: quoting, finding them in advice, and leading them to the
// cluster of this dashboard. Uses no DOM.
//
// Invariant: a command that can be copied has no prose, placeholder or invisible character, and names
// its server. Without a server it would go to the reader's current cluster, which can be another one.

import { visible } from "./format.js";

/** Commands that connect to no orchestrator, or give `--orchestrator` another meaning. */
const LOCAL = new RegExp("^tradewind (demo|serve|node|orchestrator(?! recover)|validate|schema|import"
  + "|keys rotate|password|fleet|login|logout|healthcheck|bench|completion|version)( |$)");
/** Commands that a node can answer without an orchestrator. */
const AT_NODE = new RegExp("^tradewind (status|check|top|targets|tap|explain|latency|get|purge"
  + "|rule (get|list|delete)|undrain --region)( |=|$)");
/** A command that takes at most one argument besides its flags, with its subcommand. */
const WITH_ARGUMENT = new RegExp("^tradewind ((rule|rollout|maintenance|certificate) (?!list)[a-z]+"
  + "|get|rollback|explain|neighbours|propagation|drain|undrain|forget|revoke|token|password)( |$)");
/** A command that takes only flags. */
const WITHOUT_ARGUMENT = new RegExp("^tradewind ((rule|maintenance|certificate|fleet) list"
  + "|orchestrator recover|keys retire|keys|status|check|top|targets|tap|latency|join-token)( |$)");
/** Flags without a value. */
const SWITCH = /^--(dry-run|yes|force|all|now|dns|replace|effective|tokens-only)$|=/;
/** What advice writes where the reader has to fill something in. */
const PLACEHOLDER = /\b(NAME|NODE|ID|RULE|GROUP|REGION|TOKEN|FILE|PATH|URL|HOST|ADDRESS|PORT)\b/;
/** Advice can mention these commands without the arguments that they need. */
const INCOMPLETE = /^tradewind (join-token|token|forget|revoke|drain|undrain|apply|node|serve)$/;
/** One word of a shell that expands nothing. */
const WORD = /(?:[\w@%+=:,./-]|'[^']*'|"[^"$`\\!]*"|\\')+/g;

/** An argument of a shell command. zsh expands a leading `=`. */
export function quoted(value) {
  const text = String(value);
  return /^(?!=)[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** A positional argument, at the end of a command. The name of a node can begin with a dash. */
export const operand = (value) => `${String(value).startsWith("-") ? "-- " : ""}${quoted(value)}`;

/** A flag with its value, which can begin with a dash. */
export const option = (flag, value) =>
  `${flag}${String(value).startsWith("-") ? "=" : " "}${quoted(value)}`;

/** The words of a simple command, still quoted; null if the shell would do more than run it. */
function wordsOf(text) {
  const words = text.match(WORD) ?? [];
  return words.join(" ") === text ? words : null;
}

/** Servers put names into advice as they are: wildcard hosts, and nodes that begin with a dash. */
function repaired(text) {
  if (!wordsOf(text)) return text.replace(/(?<= )\*\.[\w.-]+/g, quoted);
  return text.replace(/^(tradewind (?:drain|undrain|forget)) (-[a-z0-9-]*)$/, "$1 -- $2");
}

/** Whether this is one command and nothing else, so that no word of it is prose. */
function isWholeCommand(text) {
  const withArgument = text.match(WITH_ARGUMENT);
  const start = withArgument ?? text.match(WITHOUT_ARGUMENT);
  const rest = start && wordsOf(text.slice(start[0].length));
  if (!rest) return false;
  const isFlag = (word) => word?.startsWith("-");
  const isValue = (at) => isFlag(rest[at - 1]) && !SWITCH.test(rest[at - 1]);
  const operands = rest.filter((word, at) => !isFlag(word) && !isValue(at));
  return operands.length <= (withArgument ? 1 : 0);
}

/**
 * Splits advice into `{ before, command, after }`. `given` is the command as the server names it;
 * older servers and the rows of nodes have only the text. `command` is null if nothing can be run.
 */
export function splitAdvice(text, given) {
  const written = text.match(/(?:^|: )(tradewind .*?)(?:$| \(|[;,.] )/s)?.[1];
  const command = repaired(given || written || "");
  const isRunnable = (given || isWholeCommand(command)) && !PLACEHOLDER.test(command)
    && !INCOMPLETE.test(command);
  if (!isRunnable) return { before: text || given || "", command: null, after: "" };
  // A command within a sentence stays where it is, and is repeated after it.
  const found = [given, written].find((one) => one && repaired(one) === command && text.includes(one));
  const before = found && text.slice(0, text.lastIndexOf(found));
  if (!found || !/^$|: $/.test(before)) return { before: text, command, after: "" };
  const after = text.slice(before.length + found.length).replace(/^[;,.]? ?/, "");
  return { before: before.trimEnd(), command, after };
}

const isLoopback = (host) => /^(localhost|127\.[\d.]+|\[::1\])$/.test(host);

/** The URLs at which the reader of the dashboard at `page` reaches the cluster. */
export function serversOf({ source, detached }, page) {
  const port = page.port || (page.protocol === "https:" ? 443 : 80);
  return {
    orchestrator: orchestratorOf(source ?? {}, page),
    node: source?.kind === "node" ? `http://${page.hostname}:${port}` : null,
    isDetached: Boolean(detached),
  };
}

function orchestratorOf({ kind, orchestrator, grpcPort = 7400 }, page) {
  if (!orchestrator) return kind === "orchestrator" ? `http://${page.hostname}:${grpcPort}` : null;
  // The server's own machine is the one that the browser has reached.
  return orchestrator.replace(/(?<=\/\/)(\[.*\]|[^:/]*)/, (host) =>
    (isLoopback(host) && !isLoopback(page.hostname) ? page.hostname : host));
}

/**
 * The command in the parts `[start, server, end]`, where `server` is the flag that leads it to this
 * cluster. Null if it cannot be copied, or needs an orchestrator and none is known.
 */
export function addressed(text, { orchestrator, node, isDetached }) {
  if (visible(text) !== text) return null;
  const words = wordsOf(text);
  if (words?.[0] !== "tradewind" || LOCAL.test(text)) return [text, "", ""];
  const end = words.includes("--") ? words.indexOf("--") : words.length;
  const start = words.slice(0, end).join(" ");
  const has = (flag) => words.slice(0, end).some((word) => word.split("=")[0] === flag);
  if (has("--orchestrator") || / --node[ =]'?https?:/.test(start)) return [text, "", ""];
  const asksNode = node && (isDetached || !orchestrator) && AT_NODE.test(text) && !has("--node");
  if (!asksNode && !orchestrator) return null;
  const server = asksNode ? option("--node", node) : option("--orchestrator", orchestrator);
  return [start, ` ${server}`, text.slice(start.length)];
}
