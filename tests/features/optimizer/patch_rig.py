"""Runs patched workflows on the real coordinator and language, against a service that echoes requests."""

from __future__ import annotations

import asyncio
import contextlib
import json

from node.coordinator.compiler import language_compiler
from node.features.optimizer.patches import apply_edits
from node.language.steps.base import HttpResponse
from node.language.steps.registry import V1_STEP_TYPES
from node.worker.python_steps.user_steps import current_attempt, load_step_types
from tests.support.rigs.language_v2_rig import output, v2

STEPS = "tests.features.optimizer.shaped_steps"
TYPES = {name: each for name, each in load_step_types([STEPS]).items() if name in ("price_of", "rate_of")}


def stored(payload):
    """Return the fields that the leader adds to an analytics query."""
    compiled = language_compiler({**V1_STEP_TYPES, **TYPES})(payload)
    return {"control": compiled.control, "takes": dict(compiled.takes)}


def mistakes_in(payload):
    """Return the reasons why registration would refuse the definition."""
    return language_compiler({**V1_STEP_TYPES, **TYPES})(payload).mistakes


def get(id, path="", policy=None, **data):
    step = {"id": id, "type": "http", "data": {"url": f"http://localhost/{id}/{path}", **data}}
    return step | ({"policy": policy} if policy else {})


def formula(id, expression, policy=None):
    return {"id": id, "type": "expression", "data": {"expression": expression}} | (
        {"policy": policy} if policy is not None else {}
    )


class Shop:
    """An echo service. It rejects a URL that contains `bad`, a few event loop iterations later than it
    serves others.
    """

    def __init__(self):
        self.calls, self.at_once, self.most_at_once = [], 0, 0

    async def __call__(self, request):
        asked = f"{request.method} {request.url} {(request.body or b'').decode()}"
        self.calls.append(asked)
        self.at_once += 1
        self.most_at_once = max(self.most_at_once, self.at_once)
        try:
            for _ in range(60 if "bad" in request.url else 10):
                await asyncio.sleep(0)
        finally:
            self.at_once -= 1
        body = json.dumps(
            {"asked": asked, "headers": dict(request.headers) if request.method == "GET" else {}}
        )
        return HttpResponse(
            404 if "bad" in request.url else 200, {"content-type": "application/json"}, body.encode()
        )


class _Attempt:
    step = ""


class Runs:
    """Runs workflows on one cluster, whose cache persists between executions."""

    def __init__(self, engine, shop):
        self.engine, self.shop = engine, shop

    async def result(self, payload, inputs):
        """Run the workflow, and return (status, output, writes)."""
        seen = len(self.shop.calls)
        view = await self.engine.run(json.loads(payload), inputs)
        writes = sorted(call for call in self.shop.calls[seen:] if call.startswith("POST"))
        return view.status, output(view), writes

    async def compare(self, payload, found, all_inputs):
        """Assert that the patch adds no mistake and changes no result, and return the statuses."""
        after, statuses = apply_edits(payload, found.edits), []
        assert len(mistakes_in(after)) <= len(mistakes_in(payload)), mistakes_in(after)
        for inputs in all_inputs:
            was = await self.result(payload, inputs)
            assert await self.result(after, inputs) == was, (inputs, after.decode())
            statuses.append(was[0])
        return statuses


@contextlib.asynccontextmanager
async def runs(**more):
    shop, token = Shop(), current_attempt.set(_Attempt())
    try:
        async with v2(http=shop, step_types=TYPES, **more) as engine:
            yield Runs(engine, shop)
    finally:
        current_attempt.reset(token)
