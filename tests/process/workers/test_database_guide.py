"""Runs the files and commands of docs/guides/database.md on a real node with PostgreSQL."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT, node
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.postgres import POSTGRES, postgres


@needs_sandbox
@pytest.mark.skipif(POSTGRES is None, reason="PostgreSQL is not installed")
def test_the_step_reads_the_database_before_and_after_the_generated_policies_apply(tmp_path: Path) -> None:
    with postgres() as server:
        guide = (ROOT / "docs/guides/database.md").read_text().replace("5432", str(server.port))
        blocks = [(kind, text) for kind, text in re.findall(r"```(\w*)\n(.*?)```", guide, re.DOTALL) if kind]
        step, workflow, stores, commands, rules = (text for _, text in blocks)
        (tmp_path / "logins" / "shop").mkdir(parents=True)
        files = {
            "shop_db.py": step,
            "report.json": workflow,
            "stores.json": stores,
            "logins/shop/username": f"{server.user}\n",
            "logins/shop/password": f"{server.password}\n",
        }
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        options = ("--load", "shop_db", "--secret-stores", str(tmp_path / "stores.json"), "--allow-localhost")
        with node(tmp_path / "data", "--slots", "1", *options, env={"PYTHONPATH": str(tmp_path)}) as running:
            path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
            ran = subprocess.run(
                ["/bin/bash", "-ec", commands],
                cwd=tmp_path,
                env=os.environ | {"PATH": path, "THAIYYAL_NODE": running.address, "COLUMNS": "160"},
                capture_output=True,
                text=True,
                timeout=100,
            )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert ran.stdout.splitlines().count("result    0") == 2, ran.stdout
    written = (tmp_path / "shop.cedar").read_text().splitlines()
    assert [line for line in written if line.startswith("permit")] == rules.splitlines()
