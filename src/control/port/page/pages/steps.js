// The first steps of a new fleet.

import { block } from "../base/commands.js";
import { h } from "../base/dom.js";
import { plural } from "../base/format.js";
import { option, serversOf } from "../base/shell.js";

/** The commands for a first node and a first rule; nothing where there are both. */
export function firstSteps(fleet) {
  const hasNodes = (fleet.nodesTotal ?? fleet.nodes?.length ?? 0) > 0;
  const hasRules = (fleet.rulesTotal ?? fleet.rules?.length ?? 0) > 0;
  if (hasNodes && hasRules) return [];
  const { orchestrator, node } = serversOf(fleet, location);
  const requires = fleet.source?.requires;
  const server = orchestrator ? option("--orchestrator", orchestrator) : option("--node", node);
  const at = requires === "token" ? `${server} --token-file token` : server;
  const join = requires === "certificate"
    ? `tradewind join-token --id fra1 --region fra ${at} |\n  tradewind node --data ./fra1 --join -`
    : `tradewind node --id fra1 --region fra --data ./fra1 \\\n  ${at}`;
  return [
    h("h2", {}, hasNodes ? "No rules yet" : "No nodes yet"),
    requires === "token" ? h("p", { class: "note" }, "These commands read the cluster token from "
      + "the file ", h("code", {}, "token"), " in the current directory.") : null,
    h("ol", {},
      hasNodes ? null : h("li", {},
        h("p", {}, "Start a node. It joins by itself and appears here."),
        block(join)),
      hasRules ? null : h("li", {},
        h("p", {}, "Write a rule. It is in force at all nodes when the command returns."),
        block(`tradewind apply -f - --wait=all ${at} <<'RULE'\n${FIRST_RULE}RULE`)),
      hasNodes ? null : h("li", {},
        h("p", {}, "Send a request."), block("curl http://127.0.0.1:8080/hello"))),
    hasNodes ? h("p", { class: "note" }, `${plural(fleet.nodesTotal, "node answers",
      "nodes answer")} 404 until a rule matches.`) : null,
  ];
}

const FIRST_RULE = `id: hello
data:
  match:
    any: [{ path: { prefix: /hello } }]
  respond: { status: 200, body: "hello from the proxy\\n" }
`;
