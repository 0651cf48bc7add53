#!/usr/bin/env python3
"""Builds the manual as a site with search in target/site, and checks its links.

    packaging/manual_site.py                     then open target/site/index.html
    packaging/manual_site.py --repository URL    link to source files at this GitHub repository, not in this checkout

Needs mdbook and mdbook-mermaid, which Cargo and conda-forge can install. The pages are written for GitHub, so this
script builds from a copy in which links that leave the manual are rewritten. docs/README.md becomes the sidebar.
"""

import argparse
import html.parser
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.parse
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
SITE = ROOT / "target/site"
# The field tables and the commands' output need more room than prose.
STYLE = ":root { --content-max-width: 960px } table { margin: 0 } table td, table thead th { padding: 4px 10px }"
CODE_OR_LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\]\(([^)\s]+)\)", re.MULTILINE | re.DOTALL)


def summary() -> str:
    """The table of contents for mdBook, with the headings and pages of the index."""
    lines = ["[Contents](README.md)"]
    index = (DOCS / "README.md").read_text()
    for heading, title, target in re.findall(r"^## (.+)|^\* \[(.+?)\]\((.+?)\)", index, re.MULTILINE):
        if heading:
            lines.append(f"\n# {heading}\n")
        elif target.startswith("../"):
            lines.append(f"- [{title}]({Path(target).name})")
        elif (DOCS / target).is_dir():
            lines.append(f"- [{title}]()")
            for page in sorted((DOCS / target).glob("*.md")):
                lines.append(f"  - [{page.read_text().splitlines()[0].lstrip('# ')}]({page.relative_to(DOCS)})")
        else:
            lines.append(f"- [{title}]({target})")
    return "\n".join(lines) + "\n"


def site_paths() -> dict[Path, Path]:
    """Maps each file that is published to its path in the site's source."""
    paths = {file: file.relative_to(DOCS) for file in DOCS.rglob("*") if file.suffix in (".md", ".png", ".svg")}
    for name in re.findall(r"^\* \[.+?\]\(\.\./(\w+\.md)\)", (DOCS / "README.md").read_text(), re.MULTILINE):
        paths[ROOT / name] = Path(name)
    return paths


def rewrite_links(page: Path, paths: dict[Path, Path], repository: str | None) -> str:
    def rewrite(match: re.Match[str]) -> str:
        link = urllib.parse.urlsplit(match[1] or "")
        if link.scheme or not link.path:
            return match[0]

        file = (page.parent / link.path).resolve()
        if not file.exists():
            sys.exit(f"{page.relative_to(ROOT)} links to {link.path}, which does not exist")
        if file in paths:
            # mdBook renames README.md, but not the links to it.
            target = os.path.relpath(paths[file], paths[page].parent).replace("README.md", "index.md")
        else:
            target = f"{repository}/blob/HEAD/{file.relative_to(ROOT)}" if repository else file.as_uri()
        return f"]({target}#{link.fragment})" if link.fragment else f"]({target})"

    return CODE_OR_LINK.sub(rewrite, page.read_text())


def build(book: Path, repository: str | None) -> None:
    paths = site_paths()
    for file, path in paths.items():
        copy = book / "src" / path
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix == ".md":
            copy.write_text(rewrite_links(file, paths, repository))
        else:
            shutil.copy(file, copy)
    (book / "src/SUMMARY.md").write_text(summary())
    shutil.copy(ROOT / "packaging/book.toml", book)
    (book / "manual.css").write_text(STYLE)

    # mdbook-mermaid 0.17 looks for the theme buttons under the ids that they had before mdBook 0.5.
    subprocess.run(["mdbook-mermaid", "install", book], check=True, capture_output=True)
    script = book / "mermaid-init.js"
    script.write_text(re.sub(r"getElementById\((\w+Theme)\)", r"getElementById('mdbook-theme-' + \1)", script.read_text()))

    built = subprocess.run(["mdbook", "build", "--dest-dir", SITE, book], check=False, capture_output=True, text=True)
    # mdBook only warns of text such as <name>, which a browser would hide.
    if built.returncode != 0 or "WARN" in built.stderr:
        sys.exit(f"mdBook has reported problems:\n{built.stderr}")


class Page(html.parser.HTMLParser):
    """The anchors and links of a built page."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: list[str] = []
        self.feed(file.read_text())

    def handle_starttag(self, _tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        self.links.extend(value for name, value in attrs if name in ("href", "src") and value)


def broken_links() -> list[str]:
    pages = {file: Page(file) for file in SITE.rglob("*.html") if file.name != "404.html"}
    broken = []
    for file, page in pages.items():
        for text in page.links:
            link = urllib.parse.urlsplit(text)
            if link.scheme:
                continue
            target = (file.parent / link.path).resolve() if link.path else file
            has_anchor = target not in pages or urllib.parse.unquote(link.fragment) in pages[target].anchors
            if not target.is_file() or not has_anchor:
                broken.append(f"{file.relative_to(SITE)}: {text}")
    return broken


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repository", metavar="URL")
    arguments = parser.parse_args()
    if missing := [tool for tool in ("mdbook", "mdbook-mermaid") if not shutil.which(tool)]:
        sys.exit(f"the site needs more tools; run `cargo install --locked {' '.join(missing)}`")

    with tempfile.TemporaryDirectory() as book:
        build(Path(book), arguments.repository)
    if broken := broken_links():
        sys.exit("these links are broken:\n" + "\n".join(broken))
    print(SITE / "index.html")


if __name__ == "__main__":
    main()
