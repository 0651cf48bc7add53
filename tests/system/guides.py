#!/usr/bin/env python3
"""Follows the manual's walkthroughs, and compares what their commands print with what the pages show.

    tests/system/guides.py BINARY [PAGE…]             fail if a walkthrough no longer works
    tests/system/guides.py BINARY --update [PAGE…]    write the actual output into the blocks that differ

A walkthrough is a page below docs/ with the comment `<!-- walkthrough -->`. Each one gets an empty folder, one Bash
session and its own network. Every `console` block is run: a command begins with `$ `, continues after a trailing
backslash, and is followed by its output. Comments directly before a code block change how it is treated:

    <!-- file: NAME -->          save the block as this file
    <!-- append: NAME -->        add the block to this file
    <!-- background: PORT -->    run the block as if in another terminal, and wait until this TCP port accepts
    <!-- background: TEXT -->    the same, but wait until it prints this text
    <!-- varies: REGEX -->       ignore these parts of the output; can be repeated
    <!-- fails -->               allow the commands to exit with an error
    <!-- not run: REASON -->     skip the block

Spacing, durations, dates and hexadecimal ids are always ignored.
"""

import argparse
import concurrent.futures
import dataclasses
import difflib
import os
import re
import select
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness.ports import is_listening, loopback
from harness.waiting import poll

ROOT = Path(__file__).resolve().parents[2]
WALKTHROUGH = "<!-- walkthrough -->"
TIMEOUT_SECONDS = 240
BLOCK = re.compile(r"^((?:<!-- .* -->\n)*)```(\w*)\n((?:.*\n)*?)```$", re.MULTILINE)
MARKS = {"file", "append", "background", "varies", "fails", "not run"}
ALWAYS_VARIES = [
    r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT",
    r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d[\d:.]*Z?)?",
    r"\b\d\d:\d\d:\d\d\b",
    r"(?:\b\d[\d.]* (?:µs|ms|s|min|h|d|days)\b ?)+",
    r"\b[0-9a-f]{12,}\b",
]
# Separates a command's output from its exit code.
END = b"\x1e"


class BrokenGuideError(Exception):
    pass


@dataclasses.dataclass
class Block:
    marks: list[tuple[str, str]]
    language: str
    text: str
    line: int
    span: tuple[int, int]

    def values(self, mark: str) -> list[str]:
        return [value for name, value in self.marks if name == mark]


def blocks(page: str) -> list[Block]:
    found = []
    for match in BLOCK.finditer(page):
        line = page.count("\n", 0, match.start(3))
        marks = re.findall(r"<!-- ([a-z ]+?)(?:: (.*))? -->", match[1])
        if unknown := {name for name, _ in marks} - MARKS:
            raise BrokenGuideError(f"line {line}: unknown comment {', '.join(unknown)}")
        found.append(Block(marks, match[2], match[3], line, match.span(3)))
    return found


def commands(block: Block) -> list[tuple[str, str]]:
    """The commands of a `console` block, each with the output that the page shows."""
    before, *parts = re.split(r"^\$ ((?:.*\\\n)*.*)\n", block.text, flags=re.MULTILINE)
    if before:
        raise BrokenGuideError(f"line {block.line}: a console block must begin with `$ `")
    return list(zip(parts[::2], parts[1::2], strict=True))


def comparable(output: str, varies: list[str]) -> list[str]:
    for pattern in varies + ALWAYS_VARIES:
        output = re.sub(pattern, " * ", output, flags=re.MULTILINE)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]


class Terminal:
    """A reader's shell. Its processes end with the PID namespace of this script."""

    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder = folder / "work"
        self.folder.mkdir()
        (folder / "bin").mkdir()
        (folder / "bin/tradewind").symlink_to(binary)
        self.logs: list[Path] = []

        # The demo names its temporary folder after its process id, which repeats in other PID namespaces.
        environment = {"HOME": str(folder), "TMPDIR": str(folder), "LANG": "C.UTF-8"}
        environment["PATH"] = f"{folder}/bin:{os.environ['PATH']}:/usr/sbin"
        self.shell = subprocess.Popen(
            ["bash", "--norc"], cwd=self.folder, env=environment, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def run(self, command: str) -> tuple[str, int]:
        self.shell.stdin.write(f"{{ {command}\n}} </dev/null 2>&1; printf '\\36%d\\36' $?\n".encode())
        received = b""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while received.count(END) < 2:
            if not select.select([self.shell.stdout], [], [], max(0, deadline - time.monotonic()))[0]:
                raise BrokenGuideError(f"`{command}` did not end; it printed {received!r}")
            if not (piece := self.shell.stdout.read(65536)):
                raise BrokenGuideError(f"the shell exited at `{command}`")
            received += piece

        output, code, _ = received.split(END)
        lines = [line.rstrip() for line in output.decode(errors="replace").rstrip().splitlines()]
        return "".join(line + "\n" for line in lines).replace(f"{self.folder.parent}/", "/home/you/"), int(code)

    def start(self, command: str, sign: str) -> None:
        log = self.folder.parent / f"background-{len(self.logs)}.log"
        self.logs.append(log)
        log.touch()
        self.run(f"( {command}\n) >{log} 2>&1 &")

        def has_started() -> bool:
            return is_listening(loopback(int(sign))) if sign.isdigit() else sign in log.read_text()

        if not poll(has_started, TIMEOUT_SECONDS / 4, interval=0.1):
            raise BrokenGuideError(f"`{command.strip()}` did not start; it printed:\n{log.read_text()}")


def transcript(block: Block, terminal: Terminal) -> str:
    """Runs a `console` block, and returns its text with every output that differs replaced."""
    text = ""
    for command, shown in commands(block):
        output, code = terminal.run(command)
        if code != 0 and not block.values("fails"):
            raise BrokenGuideError(f"line {block.line}: `{command}` exited with {code}:\n{output}")

        is_same = comparable(output, block.values("varies")) == comparable(shown, block.values("varies"))
        text += f"$ {command}\n{shown if is_same else output}"
    return text


def follow(page: str, terminal: Terminal) -> str:
    """Follows a walkthrough, and returns the page with the actual output."""
    actual = ""
    copied = 0
    for block in blocks(page):
        if block.values("not run"):
            continue

        for mode, mark in (("w", "file"), ("a", "append")):
            for name in block.values(mark):
                (terminal.folder / name).parent.mkdir(parents=True, exist_ok=True)
                with (terminal.folder / name).open(mode) as file:
                    file.write(block.text)
        for sign in block.values("background"):
            terminal.start(block.text, sign)
        if block.language == "console":
            actual += page[copied : block.span[0]] + transcript(block, terminal)
            copied = block.span[1]

    if not copied:
        raise BrokenGuideError("the page has no console block")
    return actual + page[copied:]


def check_page(binary: Path, file: Path, updates: bool) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    page = file.read_text()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        try:
            actual = follow(page, Terminal(Path(folder), binary))
        except BrokenGuideError as error:
            sys.exit(str(error))

    if actual == page:
        return
    if updates and file.read_text() != page:
        sys.exit("the page was edited meanwhile, so it is not updated")

    print("".join(difflib.unified_diff(page.splitlines(True), actual.splitlines(True), "shown", "printed", n=2)), end="")
    if not updates:
        sys.exit("the output differs; if it is right, run this again with --update")
    file.write_text(actual)


def run_isolated(binary: Path, file: Path, updates: bool) -> bool:
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    command = ["unshare", *user, "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, __file__, binary, file]
    begun = time.monotonic()
    ended = subprocess.run([*command, "--isolated", *["--update"] * updates], check=False, capture_output=True, text=True)

    verdict = "ok" if ended.returncode == 0 else "FAILED"
    print(f"{file.name}: {verdict} in {time.monotonic() - begun:.0f} s\n{ended.stdout}{ended.stderr}".strip(), flush=True)
    return ended.returncode == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=lambda name: Path(name).resolve(strict=True))
    parser.add_argument("pages", nargs="*", type=Path, metavar="PAGE", help="default: all walkthroughs")
    parser.add_argument("--update", action="store_true")
    parser.add_argument("--jobs", type=int, default=3, help="the number of pages that run concurrently")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    if arguments.isolated:
        return check_page(arguments.binary, arguments.pages[0], arguments.update)

    pages = arguments.pages or sorted(it for it in (ROOT / "docs").rglob("*.md") if WALKTHROUGH in it.read_text())
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        results = list(pool.map(lambda page: run_isolated(arguments.binary, page, arguments.update), pages))
    if not results or not all(results):
        sys.exit(f"{results.count(False)} of {len(results)} walkthroughs failed")


if __name__ == "__main__":
    main()
