"""Claims about the commands that the dashboard offers to copy: a shell runs them as they are."""

import json
import shutil
import subprocess

import fleet_documents as documents
from claims import check, claim, equal
from dashboard_display import PAGES, display

SERVER = ["--orchestrator", "http://127.0.0.1:7400"]
SHELLS = [shell for shell in ["sh", "bash", "zsh"] if shutil.which(shell)]

#: Next steps as servers write them, each with the command in it that can be run.
ADVICE = {
    "tradewind status": "tradewind status",
    "tradewind token anna --role writer": "tradewind token anna --role writer",
    "tradewind orchestrator recover --dry-run": "tradewind orchestrator recover --dry-run",
    "check the service at a:1, or: tradewind rule history shop": "tradewind rule history shop",
    "correct it, then: tradewind certificate renew a.example (the next attempt is in 5 min)":
        "tradewind certificate renew a.example",
    "correct it, then: tradewind certificate renew *.example": "tradewind certificate renew '*.example'",
    "tradewind certificate list; after a correction, tradewind certificate add NAME":
        "tradewind certificate list",
    "if it does not come back: tradewind forget -x": "tradewind forget -- -x",
    "let it join: tradewind join-token --id NAME": None,
    "start another node, or: tradewind undrain NODE": None,
    "make new lines with: tradewind password NAME": None,
    "compare its `nodes` with `tradewind status`": None,
    "tradewind status lists the nodes": None,
    "tradewind rule history $(reboot)": None,
    "check its process and its network": None,
}


def offered(tab):
    """What each button "Copy" copies."""
    return tab.run("[...document.querySelectorAll('[data-do=copy]')]"
                   ".filter((it) => it.checkVisibility()).map((it) => it.dataset.text)")


def evaluate(tab, expression):
    """The value of an expression, in which `shell` is the dashboard's module of that name."""
    script = f"import('./page/base/shell.js').then((shell) => {expression})"
    answer = tab.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
    check("exceptionDetails" not in answer, answer)
    return answer["result"].get("value")


def arguments_of(command, folder):
    """The arguments that `tradewind` gets from this command; all shells have to agree."""
    stub = "tradewind() { printf '%s\\0' \"$@\"; }\n"
    found = {subprocess.run([shell, "-c", stub + command], cwd=folder, check=True, timeout=20,
                            capture_output=True, text=True).stdout for shell in SHELLS}
    equal(len(found), 1, f"the number of meanings of {command}")
    return found.pop().split("\0")[:-1]


@claim("page", "it copies no prose and no placeholder", modules=["websockets"])
def advice(setting):
    with display(setting) as screen:
        screen.show(documents.healthy())
        for text, wanted in ADVICE.items():
            found = evaluate(screen.tab, f"shell.splitAdvice({json.dumps(text)}).command")
            equal(found, wanted, text)
        for text, given, wanted in [
            ("undo it: tradewind rollback 7 --yes", "tradewind rollback 7 --yes",
             {"before": "undo it:", "command": "tradewind rollback 7 --yes"}),
            ("then: tradewind certificate renew *.a (soon)", "tradewind certificate renew '*.a'",
             {"before": "then:", "command": "tradewind certificate renew '*.a'", "after": "(soon)"}),
            ("see `tradewind status`", "tradewind status",
             {"before": "see `tradewind status`", "command": "tradewind status"}),
            ("use `tradewind join-token`", "tradewind join-token",
             {"before": "use `tradewind join-token`", "command": None}),
        ]:
            found = evaluate(screen.tab, f"shell.splitAdvice(...{json.dumps([text, given])})")
            equal(found, {"after": "", **wanted}, text)


@claim("page", "its commands name the server that the reader reaches", modules=["websockets"])
def servers(setting):
    orchestrator = {"kind": "orchestrator", "grpcPort": 7410}
    node = {"kind": "node", "orchestrator": "http://127.0.0.1:7410"}
    there = "--orchestrator http://ops.example:7410"
    cases = [
        ({"source": orchestrator}, "status", f"status {there}"),
        ({"source": orchestrator}, "drain -- -x", f"drain {there} -- -x"),
        ({"source": orchestrator}, "status --node fra1", f"status --node fra1 {there}"),
        ({"source": orchestrator}, "check --orchestrator http://b:1", "check --orchestrator http://b:1"),
        ({"source": orchestrator}, "password anna", "password anna"),
        ({"source": {**orchestrator, "orchestrator": "http://[2001:db8::1]:7400"}}, "keys",
         "keys --orchestrator 'http://[2001:db8::1]:7400'"),
        ({"source": node}, "status", f"status {there}"),
        ({"source": node, "detached": "lost"}, "status", "status --node http://ops.example:7501"),
        ({"source": node, "detached": "lost"}, "forget a", f"forget a {there}"),
        ({"source": node, "detached": "lost"}, "undrain --region sin",
         "undrain --region sin --node http://ops.example:7501"),
        ({"source": {"kind": "node"}}, "forget a", None),
    ]
    with display(setting) as screen:
        screen.show(documents.healthy())
        for fleet, command, wanted in cases:
            found = evaluate(screen.tab, f"""shell.addressed({json.dumps(f"tradewind {command}")},
                shell.serversOf({json.dumps(fleet)}, new URL('http://ops.example:7501')))?.join('')""")
            equal(found, wanted and f"tradewind {wanted}", fleet)


@claim("page", "its commands pass odd names through a shell unchanged", modules=["websockets"])
def quoting(setting):
    names = ["*.shop.example", "it's", "a b", "$(touch expanded)", "`touch expanded`", "a;b&c|d", "~",
             "=a", "#a", "!a", 'a"b\\', "{a,b}", "http://[::1]/?a=1&b", "zürich", "-x"]
    with display(setting) as screen:
        for name in names:
            fleet = documents.incident()
            fleet.update(problems=[], rollouts=[{"id": name, "rules": [], "began": 0}])
            fleet["regions"][2]["name"] = fleet["certificates"][2]["name"] = name
            screen.show(fleet)
            screen.tab.visit("problems")
            screen.tab.click("[data-action=undrainRegion]")
            commands = offered(screen.tab)[::-1]
            screen.tab.visit("certificates")
            commands += offered(screen.tab)
            region = [f"--region={name}"] if name == "-x" else ["--region", name]
            operand = [*SERVER, "--", name] if name == "-x" else [name, *SERVER]
            equal([arguments_of(command, setting.folder) for command in commands],
                  [["undrain", *region, *SERVER], ["rollout", "abort", *operand],
                   ["certificate", "renew", *operand]], name)
        check(not (setting.folder / "expanded").exists(), "a shell has run a part of a name")

        screen.show(documents.hostile())
        for page in PAGES:
            screen.tab.visit(page)
            check(all("\u202e" not in command for command in offered(screen.tab)), offered(screen.tab))
