"""Reads the conformance kit and the examples of the Serverless Workflow specification."""

from __future__ import annotations

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.language.loading.source import read_source

FOLDER = Path(__file__).parents[4] / "shared" / "public" / "serverless-workflow"

_STEP = re.compile(r'^\s*(?:Given|When|Then|And) (.*?)\s*$(?:\s*"""yaml\n((?s:.*?))\s*""")?', re.MULTILINE)


@dataclass(frozen=True)
class Scenario:
    """A conformance scenario. `stated` lists each expectation as a sentence and its value."""

    name: str
    workflow: str
    input: Any
    stated: list[tuple[str, Any]]


def scenarios() -> list[Scenario]:
    found = []
    for path in sorted(FOLDER.glob("ctk/features/*.feature")):
        for text in path.read_text().split("Scenario:")[1:]:
            steps = [(sentence, textwrap.dedent(block)) for sentence, block in _STEP.findall(text)]
            at = [sentence for sentence, _ in steps].index("the workflow is executed")
            values = [(sentence, read_source(block, "yaml").value) for sentence, block in steps]
            given = values[1][1] if at > 1 else {}
            found.append(Scenario(text.splitlines()[0].strip(), steps[0][1], given, values[at + 1 :]))
    return found


def examples() -> list[Path]:
    return sorted(FOLDER.glob("examples/*.yaml"))
