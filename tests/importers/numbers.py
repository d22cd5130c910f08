"""Types for the import coverage in docs/reference/importers.md. Each `ENGINE_numbers.py` defines
`numbers() -> ImportCoverage`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from node.features.importers.converters.report import ImportResult, Verdict


@dataclass(frozen=True)
class Row:
    """A row of an engine's conversion table, in Markdown.

    `constructs` uses that engine's terms. `how` says what they are converted to, or why they are not.
    """

    constructs: str
    verdict: Verdict
    how: str = ""


@dataclass(frozen=True)
class ImportCoverage:
    """The import coverage of one engine. All texts are Markdown.

    Computing it runs no workflow. The engine's tests verify `compared`.

    - `files`: a description of the source files, such as "the flows in npm's `@node-red/nodes` 4".
    - `imports`: the import result of each file.
    - `compared`: the number of runs or files whose result matches the other engine.
    - `compared_with`: the reference, such as "the interpreter in `moto`".
    - `table`: the conversion table, by kind of construct.
    - `notes`: paragraphs for users, below the table.
    - `method`: paragraphs about the tests, such as what cannot be compared and why.
    """

    engine: str
    title: str
    files: str
    imports: Sequence[ImportResult]
    compared: int
    compared_with: str
    table: Sequence[Row]
    notes: Sequence[str] = field(default=())
    method: Sequence[str] = field(default=())


def verdicts_of(imports: Iterable[ImportResult]) -> Counter[Verdict]:
    return Counter(construct.verdict for each in imports for construct in each.constructs)
