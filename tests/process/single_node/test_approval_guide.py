"""Runs the workflow and the commands of docs/guides/approvals.md on a real node."""

from __future__ import annotations

import getpass
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT, node
from tests.transcripts import transcribed

pytestmark = pytest.mark.smoke


def test_the_example_approval_is_requested_and_its_form_is_submitted(tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/approvals.md").read_text()
    blocks = re.findall(r"```(\w+)\n(.*?)```", guide, re.DOTALL)
    (tmp_path / "refund.json").write_text(blocks[0][1])
    [commands] = [text for kind, text in blocks if kind == "bash"]
    # A reader types slowly enough for the approval to be pending, but a script has to wait.
    asks = "until thaiyyal-node approvals list 2>&1 | grep -q boss; do :; done"
    with node(tmp_path / "data", "--slots", "1") as running:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        ran = subprocess.run(
            ["/bin/bash", "-ec", commands.replace("\n", f"\n{asks}\n", 1)],
            cwd=tmp_path,
            env=os.environ | {"PATH": path, "THAIYYAL_NODE": running.address, "COLUMNS": "160"},
            capture_output=True,
            text=True,
            timeout=100,
        )
    assert ran.returncode == 0, ran.stderr
    assert "/boss\trefund: Refund 120 to Bo Lind?\t" in ran.stdout
    field = next(line for line in ran.stdout.splitlines() if "Worth of the voucher" in line)
    assert field == transcribed("worth", "number", "voucher")
    assert f"a voucher of 80, by local:{getpass.getuser()}" in ran.stdout
