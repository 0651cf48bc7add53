#!/usr/bin/env python3
"""Measures how long Chromium takes to show the dashboard of 1,000 simulated nodes and 10,000 rules.

    tests/system/clients/dashboard_benchmark.py target/release/tradewind

Each time runs from the navigation, with an empty cache, to the frame that has the page's content.
"""

import re
import statistics
import subprocess
import sys
import time

from fleet_page import browser, until

#: Each page, with an element that it has once it is complete.
PAGES = {
    "": ".canvas .segment",
    "rules/service-9999": ".targets",
    "rules?search=s9876.": ".rules [href='#rules/service-9876']",
    "nodes/follower-999": ".facts",
}
ROUNDS = 5
#: The seconds until the figures of the fleet cover their whole window.
WARM_UP = 15
#: The seconds between two visits. The server may keep its document for longer, so only some visits
#: wait for a new one: look at the slowest time too.
PAUSE = 5
WATCH = """new MutationObserver(() => {
  if (document.querySelector(%r)) requestAnimationFrame(() => { window.shownAt ??= performance.now(); });
}).observe(document, { childList: true, subtree: true });"""


def seconds_until_shown(tab, url, selector):
    tab.open("about:blank")
    time.sleep(PAUSE)
    tab.call("Network.clearBrowserCache")
    script = tab.call("Page.addScriptToEvaluateOnNewDocument", source=WATCH % selector)
    tab.open(url)
    shown_at = until(lambda: tab.run("window.shownAt"), selector)
    tab.call("Page.removeScriptToEvaluateOnNewDocument", **script)
    return shown_at / 1000


def main(binary):
    command = [binary, "bench", "page", "--nodes", "1000", "--rules", "10000", "--keep"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as fleet, browser() as tab:
        try:
            url = next(found[1] for line in fleet.stdout if (found := re.search(r"dashboard: (\S+)", line)))
            print(next(fleet.stdout), end="")
            time.sleep(WARM_UP)
            tab.call("Page.enable")
            tab.emulate(1440)
            for page, selector in PAGES.items():
                times = [seconds_until_shown(tab, f"{url}#{page}", selector) for _ in range(ROUNDS)]
                print(f"{page or 'overview':24} median {statistics.median(times):.2f} s, "
                      f"slowest {max(times):.2f} s", flush=True)
        finally:
            fleet.terminate()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
