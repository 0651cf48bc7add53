#!/usr/bin/env python3
"""Retakes the pictures of the README and the manual from a running demo. Takes about three minutes.

    tests/system/clients/dashboard_pictures.py target/release/tradewind [--every-page DIRECTORY]

Needs Chromium, the Python package websockets, and pngquant.
"""

import argparse
import base64
import pathlib
import subprocess
import time
import urllib.parse

from dashboard_tour import running_demo
from fleet_page import until

IMAGES = pathlib.Path(__file__).parents[3] / "docs" / "images"
PAGES = ["", "problems", "traffic", "nodes", "nodes/sin3", "rules", "rules/demo", "rules/demo-site",
         "targets", "changes", "changes/3", "cache", "explain"]
LOOKS = [(1440, "light"), (1440, "dark"), (390, "light"), (390, "dark")]
#: The seconds of traffic before the first picture, which fill the sparklines.
WARM_UP = 90


def take(tab, page, file, width=1440, scheme="light"):
    tab.emulate(width, scheme)
    tab.visit(page)
    until(lambda: "Loading" not in tab.text(), "complete page")
    height = tab.run("document.documentElement.scrollHeight")
    clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
    picture = tab.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
    file.write_bytes(base64.b64decode(picture["data"]))


def take_for_manual(tab, page, name):
    take(tab, page, IMAGES / name)
    subprocess.run(["pngquant", "--force", "--nofs", "--ext", ".png", IMAGES / name], check=True)


def take_every_page(tab, directory, state, target):
    if directory is None:
        return
    directory.mkdir(parents=True, exist_ok=True)
    for width, scheme in LOOKS:
        for page in [*PAGES, target]:
            title = "target" if page == target else page.replace("/", "-") or "overview"
            name = f"{state}-{width}-{scheme}-{title}.png"
            take(tab, page, directory / name, width, scheme)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary")
    parser.add_argument("--every-page", type=pathlib.Path, metavar="DIRECTORY",
                        help="also save all pages there: healthy and failing; light, dark and narrow")
    arguments = parser.parse_args()
    with running_demo(arguments.binary) as demo:
        tab = demo.tab
        tab.call("Emulation.setScrollbarsHidden", hidden=True)
        target = "targets/" + urllib.parse.quote(f"http://{demo.addresses['targets'][0]}", safe="")

        def read_news(seconds):
            for number in range(5 * seconds):
                demo.request(f"/news?page={number % 4}", node=6 + number % 3)
                time.sleep(0.2)

        demo.greet("hello")
        demo.greet("good morning")
        read_news(WARM_UP)
        take_every_page(tab, arguments.every_page, "healthy", target)

        demo.slow_down_fra()
        read_news(20)
        demo.disturb("silence", "sin3")
        demo.greet("good day")
        read_news(5)
        tab.visit("", r"fed by a neighbour: 1")
        take_for_manual(tab, "", "page.png")
        take_for_manual(tab, "rules/demo", "rule.png")
        take_for_manual(tab, target, "target.png")

        if arguments.every_page:
            demo.disturb("kill", "iad2")
            demo.commit_a_wrong_port()
            read_news(15)
            take_every_page(tab, arguments.every_page, "incident", target)


if __name__ == "__main__":
    main()
