"""Workflows for the tests of labels and releases."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

import pytest

from thaiyyal.client import ApiError


def workflow_returning(expression: object, **more: Any) -> dict[str, Any]:
    step = {"id": "a", "type": "expression", "data": {"expression": str(expression)}}
    return {"language": 2, "nodes": [step], "edges": [], **more}


def workflow_calling(name: str, given: Any = None, **more: Any) -> dict[str, Any]:
    step = {"id": "call", "type": "sub_workflow", "data": {"workflow_id": name, "inputs": given or {}}}
    return {"language": 2, "nodes": [step], "edges": [], **more}


FAILS = workflow_returning("inputs.nothing.more * 2")
STICKS = {**FAILS, "nodes": [{**FAILS["nodes"][0], "policy": {"on_exhausted": "dead_letter"}}]}
HANGS = {"language": 2, "nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}], "edges": []}


async def refused(call: Awaitable[Any], code: str) -> str:
    """Assert that the call fails with the given error code, and return the error's detail."""
    with pytest.raises(ApiError) as raised:
        await call
    assert raised.value.code == code, raised.value
    return raised.value.detail
