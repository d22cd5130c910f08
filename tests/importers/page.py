"""Generates the importer reference and the importers' test coverage: `python -m tests.importers.page`."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from node.features.importers.converters.engines import ENGINES
from tests.importers.numbers import ImportCoverage, verdicts_of

HERE = Path(__file__).parent
PAGE = HERE.parents[1] / "docs/reference/importers.md"
COVERAGE = HERE.parents[1] / "docs/internals/importer-coverage.md"

_VERDICTS = {"same": "Same", "different": "Different", "not_carried_over": "Not carried over"}


def pages() -> dict[Path, str]:
    """Return the text of both pages. Raises `FileNotFoundError` if the source files of an engine are missing."""
    engines: list[ImportCoverage] = [
        import_module(f"tests.importers.{engine}_numbers").numbers()
        for engine in ENGINES
        if (HERE / f"{engine}_numbers.py").exists()
    ]
    head = "<!-- Written by `python -m tests.importers.page`, from tests/importers/manual.txt and *_numbers.py. -->"
    title, _, manual = (HERE / "manual.txt").read_text().partition("\n")
    sections = [line for each in engines for line in _section(each)]
    reference = [title, head, manual.rstrip("\n"), *sections]
    coverage = ["# Test coverage of the importers", head, "", *_summary(engines)]
    return {PAGE: "\n".join(reference) + "\n", COVERAGE: "\n".join(coverage) + "\n"}


def _row(*cells: object) -> str:
    return "| " + " | ".join(str(each).replace("\\|", "|").replace("|", "\\|") for each in cells) + " |"


def _wrapped(paragraph: str) -> str:
    """Wrap a paragraph at 120 columns, without breaking code spans."""
    protected = re.sub(r"`[^`]*`", lambda span: span[0].replace(" ", "\0"), paragraph)
    return textwrap.fill(protected, 120, break_long_words=False, break_on_hyphens=False).replace("\0", " ")


def _summary(engines: list[ImportCoverage]) -> Iterator[str]:
    yield _wrapped(
        "The tests in `tests/importers` import the files below and compare the results with the original engines. "
        "A file is *complete* if all its constructs can be converted. "
        "*Same*, *Different* and *Not carried over* count constructs. "
        "*Matching* counts the runs or files whose result agrees with the *Reference*."
    )
    yield ""
    yield _row("Engine", "Files", "Complete", *_VERDICTS.values(), "Matching", "Reference")
    yield _row("---", *["---:"] * 6, "---")
    for each in engines:
        counts = verdicts_of(each.imports)
        whole = sum(imported.is_complete for imported in each.imports)
        figures = (len(each.imports), whole, *(counts[verdict] for verdict in _VERDICTS), each.compared)
        yield _row(each.title, *(f"{figure:,}" for figure in figures), each.compared_with)
    yield ""
    yield from (f"- {each.title}: {each.files}." for each in engines)
    for each in engines:
        yield from ("", f"## {each.title}")
        for paragraph in each.method:
            yield from ("", _wrapped(paragraph))


def _section(numbers: ImportCoverage) -> Iterator[str]:
    yield from ("", f"## {numbers.title}", "")
    yield from (_row("Construct", "Result", "Details"), _row(*["---"] * 3))
    for verdict, words in _VERDICTS.items():
        yield from (_row(row.constructs, words, row.how) for row in numbers.table if row.verdict == verdict)
    for note in numbers.notes:
        yield from ("", _wrapped(note))


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text)
