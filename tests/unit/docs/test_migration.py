"""Tests that the script in docs/guides/migrate-from-thaiyyal.md copies saved workflows from the original's API."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path

from tests.support.nodes.api_server import serve
from tests.support.nodes.embedded_node import Tenant

ROOT = Path(__file__).parents[3]
SCRIPT = re.compile(r'```python title="copy_workflows.py"\n(.*?)```', re.DOTALL)


async def test_saved_workflows_are_copied_with_their_ids(tenant: Tenant, tmp_path: Path) -> None:
    found = SCRIPT.search((ROOT / "docs/guides/migrate-from-thaiyyal.md").read_text())
    assert found is not None
    script = tmp_path / "copy_workflows.py"
    script.write_text(found[1])
    new = tenant.node.new_tenant()
    async with serve(tenant) as old:
        payload = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}
        async with old.http.post("/api/v1/workflow/save", json={"name": "five", "data": payload}) as answer:
            saved = (await answer.json())["id"]
        copying = await asyncio.create_subprocess_exec(
            *(sys.executable, str(script), old.address, new.address.removeprefix("http://")),
            env={**os.environ, **new.environment, "PYTHONPATH": str(ROOT)},
            stdout=asyncio.subprocess.PIPE,
        )
        printed, _ = await copying.communicate()
        assert (copying.returncode, printed.decode()) == (0, "copied five\n")
        assert new.request("POST", f"/api/v1/workflow/execute/{saved}")["workflow_name"] == "five"
        assert new.request("GET", f"/v1/workflows/{saved}")["workflow"] == {"language": 1, **payload}
