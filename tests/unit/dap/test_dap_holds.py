"""The input of a live step, changed by somebody who sees masks."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cli.dap.editor import Refused
from cli.dap.holds import Hold
from cli.dap.variables import STEP, Way
from tests.transcripts import transcribed
from thaiyyal.breakpoints import HeldStep


class Masking:
    """The calls of a client that may not see `card`."""

    async def at(self, *_: Any, **__: Any) -> Any:
        got = {"input": {"card": "[payment]", "total": 5}}
        return SimpleNamespace(
            step_values=SimpleNamespace(got=got),
            execution=SimpleNamespace(node_results={"order": got["input"]}),
            inputs={},
            variables={},
            raw={"masked": ["[payment]"]},
        )

    async def fetch(self, value: Any) -> Any:
        return value


async def test_no_mask_gets_into_the_input_of_a_live_step() -> None:
    hold = Hold(Masking(), HeldStep(execution_id="e", step="charge", path=(), since=""), "order")
    whole = Way(1, STEP, ("input",))
    for way, text in ((whole.to("total"), "6"), (whole, "{card: input.card, total: 6}")):
        with pytest.raises(Refused, check=transcribed()):
            await hold.change(hold.top, way, text)
    await hold.change(hold.top, whole, '{"card": "4242", "total": 6}')
    await hold.change(hold.top, whole.to("total"), "7")
    with pytest.raises(Refused, check=transcribed()):
        await hold.change(hold.top, whole.to("card"), "node.order.card")
    assert hold.edited == ({"card": "4242", "total": 7},)
