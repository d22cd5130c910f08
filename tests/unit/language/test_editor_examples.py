"""Tests that the console's example workflows run with their sample data on a node without external access."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.payload_validation import check_payload
from node.language import codec
from node.language.values import from_json
from tests.support.rigs.language_v2_rig import output, v2

FOLDER = Path(__file__).parents[3] / "web" / "src" / "pages" / "editor" / "steps" / "examples"
GIVES = {
    "order": {"to_pay": 112.5, "note": "A tenth off 125"},
    "report": "city,total\nBerlin,40\nChennai,165\nUbon,110\n",
    "loop": {"priced": [{"id": "A-1", "price": 30}, {"id": "A-3", "price": 12}], "broken": ["A-2"]},
    "refund": {"to": "Ann", "amount": 60},
    "waiting": "Order A-1 is not paid yet.",
}
ANSWER = {"approved": True, "share": 50}


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
async def test_an_example_has_no_warning_and_runs_with_its_samples(path: Path) -> None:
    workflow: dict[str, Any] = json.loads(path.read_text())
    report = check_payload(path.read_text())
    assert (report.problems, report.warnings) == ((), ())
    inputs = workflow["_samples"]["inputs"] | ({"patience": "1ms"} if path.stem == "waiting" else {})
    async with v2() as node:
        view = await node.start(workflow, inputs)
        if path.stem == "refund":
            with acting_as(Caller("local:ann", "default", "operator", "local")):
                await node.engine.signals.send(view.id, "approval:ask", codec.encode(from_json(ANSWER)))
        view = await node.end(view.id)
    assert (view.error, output(view)) == (None, GIVES[path.stem])
