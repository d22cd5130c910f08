"""MkDocs hooks that add generated pages and pages from outside docs/, and convert GitHub Markdown for the site.

The pages in docs/ are also read directly in the repository, so they contain no MkDocs-specific markup.
"""

from __future__ import annotations

import os
import posixpath
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT: Final = Path(__file__).parent.parent
# The OpenAPI page and the list of commands are generated from the code, which is not on the import path of mkdocs.
sys.path.insert(0, str(ROOT))

from tools import cli_reference  # noqa: E402
from tools.docs.openapi import document  # noqa: E402

PACKAGES: Final = {
    f"packages/{page.parent.name}/README.md": f"reference/packages/{page.parent.name}.md"
    for page in sorted(ROOT.glob("packages/*/README.md"))
}

BESIDE: Final = {
    "CHANGELOG.md": "reference/changelog.md",
    "CONTRIBUTING.md": "internals/contributing.md",
    "SECURITY.md": "security/reporting.md",
    "examples/README.md": "get-started/examples.md",
    "packages/README.md": "reference/packages/README.md",
    **PACKAGES,
}
"""Maps the repository path of each page outside docs/ to its path on the site."""

_BACKGROUND: Final = (
    "internals/adr/",
    "internals/analysis-methods.md",
    "internals/asvs-evidence.md",
    "internals/failure-matrix.md",
    "internals/threat-mitigations.md",
    "reference/changelog.md",
    "reference/commands.md",
    "reference/importers.md",
    "reference/limits/",
    "reference/openapi.md",
    "reference/permissions.md",
    "security/asvs.md",
    "security/threat-model.md",
)
"""Pages that mention many topics in passing. The search lists them after the pages that explain a topic."""

_LINK: Final = re.compile(r"(!?)\[([^\]]*)\]\(([^)#\s:]+)(#[^)]*)?\)")
_FENCE: Final = re.compile(r"^ *(```|~~~)")
_ITEM: Final = re.compile(r"^( *)([-*]|\d+\.) ")
_COMMENT: Final = re.compile(r"^ *<!--.*-->$")
_KEYWORDS: Final = re.compile(r"^<!-- keywords: (.*) -->$", re.MULTILINE)
"""Matches a page's search keywords, such as the names that other products use for its topic."""
_CODE: Final = re.compile(r"`[^`]+`")


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Add the package READMEs to the navigation, so that mkdocs.yml need not list them."""
    [reference] = [section["Reference"] for section in config.nav or () if "Reference" in section]
    reference.append({"Integration packages": [BESIDE["packages/README.md"], *PACKAGES.values()]})
    return config


def on_files(files: Files, config: MkDocsConfig) -> Files:
    for name, page in BESIDE.items():
        files.append(File.generated(config, page, content=for_site((ROOT / name).read_text(), name)))
    files.append(File.generated(config, "reference/openapi.md", content=document()))
    files.append(File.generated(config, "reference/commands.md", content=cli_reference.document()))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    if not page.file.generated_by:
        markdown = for_site(markdown, f"docs/{page.file.src_uri}")
    if page.file.src_uri == "internals/adr/README.md":
        markdown += "\n" + "".join(decisions())
    if page.file.src_uri.startswith(_BACKGROUND):
        page.meta["search"] = {"boost": 0.4}
    if keywords := _KEYWORDS.search(markdown):
        page.meta["tags"] = keywords[1].split(", ")
    return spaced(markdown)


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Add the site's own copy of Mermaid to a page that has diagrams, so that the browser renders them."""
    if 'class="mermaid"' not in html:
        return html
    script = posixpath.relpath("assets/mermaid.tiny.js", posixpath.dirname(page.url) or ".")
    return f'{html}\n<script src="{script}"></script>'


def on_post_build(config: MkDocsConfig) -> None:
    """Put search_query.js in front of the theme's search worker."""
    [worker] = Path(config.site_dir).glob("assets/javascripts/workers/search.*.js")
    worker.write_bytes((ROOT / "docs" / "search_query.js").read_bytes() + worker.read_bytes())


def decisions() -> Iterator[str]:
    """Yield a Markdown list item for each architecture decision record (ADR), based on its heading."""
    for path in sorted((ROOT / "docs/internals/adr").glob("0*.md")):
        number, _, title = path.read_text().partition("\n")[0].removeprefix("# ").partition(": ")
        yield f"- [{number}]({path.name}): {title}\n"


def for_site(markdown: str, place: str) -> str:
    """Return the Markdown with its relative links rewritten to point to pages of the site.

    `place` is the path of the Markdown file in the repository. A link to a file or folder that is not on the site is
    replaced with its text.
    """

    def led(link: re.Match[str]) -> str:
        image, text, target, anchor = link[1], link[2], link[3], link[4] or ""
        path = posixpath.normpath(posixpath.join(posixpath.dirname(place), target))
        if not (ROOT / path).exists():
            return link[0]  # MkDocs reports the broken link.
        if (ROOT / path / "README.md").is_file():
            path += "/README.md"
        if path in BESIDE:
            path = f"docs/{BESIDE[path]}"
        if not path.startswith("docs/") or (ROOT / path).is_dir():
            return text
        here = posixpath.dirname(f"docs/{BESIDE[place]}" if place in BESIDE else place)
        return f"{image}[{text}]({os.path.relpath(path, here)}{anchor})"

    return _LINK.sub(led, markdown)


def spaced(markdown: str) -> str:
    """Convert GitHub Markdown so that Python-Markdown renders it the same way.

    Python-Markdown needs a blank line before a list or table, and four spaces to indent a nested list. The conversion
    also removes one-line HTML comments, and unescapes pipes in the inline code of tables.
    """
    lines: list[str] = []
    fence = ""
    for line in markdown.splitlines():
        before = lines[-1] if lines else ""
        if found := _FENCE.match(line):
            if not fence:
                fence = found[1]
            elif found[1] == fence:
                fence = ""
        elif not fence:
            if _COMMENT.match(line):
                line = ""
            elif item := _ITEM.match(line):
                line = " " * len(item[1]) + line
                if before.strip() and not _ITEM.match(before) and not before.startswith(" "):
                    lines.append("")
            elif line.startswith("|"):
                line = _CODE.sub(lambda code: code[0].replace("\\|", "|"), line)
                if before.strip() and not before.startswith("|"):
                    lines.append("")
        lines.append(line)
    return "\n".join(lines) + "\n"
