"""Whether `tradewind check` has named the fault of a drill, and has blamed nothing healthy. Nothing here does I/O."""

import re

# Fewer are only the requests that were under way when the fault began.
MIN_COST = 5


def is_named(record):
    """None if there was nothing to name, or no orchestrator to ask."""
    fault = record.plan.fault
    if fault.is_harmless or record.plan.loses_orchestrator or len(record.unserved()) < MIN_COST:
        return None
    texts = [it["text"] for it in record.problems if it["severity"] != "notice"]
    return any(re.search(rf"\b{re.escape(name)}\b", text) for name in culprits(record.plan) for text in texts)


def culprits(plan):
    """The words for the faulty target or node, or for the node and region at which a faulty link begins."""
    fault = plan.fault
    if fault.victims:
        return [*fault.victims, *{f"{plan.target_of(it).name}.test" for it in fault.victims}]
    return [fault.node] if fault.node else ["fra1", "fra"]


def blame(record):
    plan = record.plan
    faulty = culprits(plan) if plan.fault.victims else []
    wrong = {}
    for problem in (it for it in record.problems if it["severity"] == "error"):
        target = problem["target"]
        if target and not any(f"//{name}:" in target for name in faulty):
            wrong[target] = problem["text"]
        # `node_fails` only says where requests fail, which is true of the node at which a faulty link begins.
        names_link = problem["kind"] == "node_fails" and problem["node"] in culprits(plan)
        if problem["kind"].startswith("node_") and problem["node"] != plan.fault.node and not names_link:
            wrong[problem["node"]] = problem["text"]
    for subject, text in wrong.items():
        yield f"an error blames the healthy {subject}: {text}"
