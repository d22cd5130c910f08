"""Tests how a user who sees masked values edits the input of a paused live step."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cli.debugging.dap.editor import DapRequestError
from cli.debugging.dap.paused_step import PausedStepThread
from cli.debugging.dap.variables import STEP_SCOPE, VariablePath
from tests.transcripts import transcribed
from thaiyyal.api.debugging.breakpoints import PausedStep


class Masking:
    """A fake client that is not allowed to see `card`."""

    async def at(self, *_: Any, **__: Any) -> Any:
        got = {"input": {"card": "[payment]", "total": 5}}
        return SimpleNamespace(
            step_values=SimpleNamespace(inputs=got),
            execution=SimpleNamespace(node_results={"order": got["input"]}),
            inputs={},
            variables={},
            raw={"masked": ["[payment]"]},
        )

    async def fetch(self, value: Any) -> Any:
        return value


async def test_no_mask_gets_into_the_input_of_a_live_step() -> None:
    hold = PausedStepThread(
        Masking(), PausedStep(execution_id="e", step="charge", path=(), since=""), "order"
    )
    whole = VariablePath(1, STEP_SCOPE, ("input",))
    for way, text in ((whole.child("total"), "6"), (whole, "{card: input.card, total: 6}")):
        with pytest.raises(DapRequestError, check=transcribed()):
            await hold.edit_input(hold.top, way, text)
    await hold.edit_input(hold.top, whole, '{"card": "4242", "total": 6}')
    await hold.edit_input(hold.top, whole.child("total"), "7")
    with pytest.raises(DapRequestError, check=transcribed()):
        await hold.edit_input(hold.top, whole.child("card"), "node.order.card")
    assert hold.edited == ({"card": "4242", "total": 7},)
