"""`python -m tests.importing.page` writes docs/importing.md: `manual.txt`, and the numbers of each engine."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from tests.importing.numbers import Numbers, verdicts_of
from workflow.importing.engines import ENGINES

HERE = Path(__file__).parent
PAGE = HERE.parents[1] / "docs" / "importing.md"

_VERDICTS = {"same": "the same", "different": "different", "not_carried_over": "not carried over"}


def page() -> str:
    """Raises FileNotFoundError where the files of an engine are not at hand."""
    engines: list[Numbers] = [
        import_module(f"tests.importing.{engine}_numbers").numbers()
        for engine in ENGINES
        if (HERE / f"{engine}_numbers.py").exists()
    ]
    head = "<!-- Written by `python -m tests.importing.page`, from tests/importing/manual.txt and *_numbers.py. -->"
    title, _, manual = (HERE / "manual.txt").read_text().partition("\n")
    lines = [title, head, manual, *_summary(engines), *(line for each in engines for line in _section(each))]
    return "\n".join(lines) + "\n"


def _row(*cells: object) -> str:
    return "| " + " | ".join(str(each).replace("\\|", "|").replace("|", "\\|") for each in cells) + " |"


def _summary(engines: list[Numbers]) -> Iterator[str]:
    yield "## In numbers"
    yield "A file is *whole* when all its constructs are the same or different. `pytest tests/importing` compares."
    yield ""
    yield _row("from", "files", "whole", *_VERDICTS.values(), "agree", "with")
    yield _row("---", *["---:"] * 6, "---")
    for each in engines:
        counts = verdicts_of(each.imports)
        whole = sum(imported.is_whole for imported in each.imports)
        figures = (len(each.imports), whole, *(counts[verdict] for verdict in _VERDICTS), each.compared)
        yield _row(each.title, *(f"{figure:,}" for figure in figures), each.compared_with)


def _section(numbers: Numbers) -> Iterator[str]:
    yield from ("", f"## {numbers.title}", f"Counted in {numbers.files}.", "")
    yield from (_row("construct", "is", "how"), _row(*["---"] * 3))
    for verdict, words in _VERDICTS.items():
        yield from (_row(row.constructs, words, row.how) for row in numbers.table if row.verdict == verdict)
    for note in numbers.notes:
        yield from ("", note)


if __name__ == "__main__":
    PAGE.write_text(page())
