"""Runs each program in docs/reference/client.md and compares its output with the page."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes.node_process import ROOT, NodeProcess, node

PAGE: Final = (ROOT / "docs/reference/client.md").read_text()
EXAMPLES: Final = re.findall(r'^```python title="([^"]+)"\n(.*?)^```\n```text\n(.*?)^```', PAGE, re.M | re.S)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("client") / "data", "--slots", "1") as process:
        yield process


def test_every_program_of_the_page_is_an_example() -> None:
    assert len(EXAMPLES) == PAGE.count("```python") >= 8


def test_the_programs_print_what_the_page_says(running: NodeProcess, tmp_path: Path) -> None:
    """The programs run in order, because the second starts the workflow that the first registers."""
    for name, program, printed in EXAMPLES:
        (tmp_path / name).write_text(program.replace("127.0.0.1:7410", running.address))
        ran = subprocess.run(
            [sys.executable, name], cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(ROOT)},
            capture_output=True, text=True, timeout=60,
        )  # fmt: skip
        assert (ran.returncode, ran.stdout) == (0, printed), f"{name}: {ran.stderr}"
