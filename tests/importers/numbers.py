"""What comes along from one engine, for docs/importing.md. Each `ENGINE_numbers.py` has `numbers() -> Numbers`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from node.features.importers.converters.report import ImportResult, Verdict


@dataclass(frozen=True)
class Row:
    """Of an engine's table. `constructs`: as that engine calls them. `how`: what they become, or why not. Markdown."""

    constructs: str
    verdict: Verdict
    how: str = ""


@dataclass(frozen=True)
class ImportCoverage:
    """The texts are Markdown. Making it runs no workflow: a test of the engine shows that `compared` is true.

    `files`: what the files are, such as "the flows in npm's `@node-red/nodes` 4". `imports`: one for each of them.
    `compared`: so many runs or files give what the other engine gives. `compared_with`: such as "the interpreter in
    `moto`". `table`: for the reader, by kinds. `notes`: paragraphs below it, such as what cannot be compared, and why.
    """

    engine: str
    title: str
    files: str
    imports: Sequence[ImportResult]
    compared: int
    compared_with: str
    table: Sequence[Row]
    notes: Sequence[str] = field(default=())


def verdicts_of(imports: Iterable[ImportResult]) -> Counter[Verdict]:
    return Counter(construct.verdict for each in imports for construct in each.constructs)
