"""Tests that the manual's words find operations in the OpenAPI document."""

from __future__ import annotations

from tests.support.nodes.api_server import Served
from tests.unit.api.test_openapi import document

FOUND_BY = {
    "SLO": {"listGoals", "getGoal", "putGoal", "deleteGoal"},
    "test run": {"startTrial", "getTrial", "trySample", "getSampleVerdict", "tryTemplate"},
    "canary release": {"releaseWorkflow", "holdRelease", "goOnWithRelease", "rollBackWorkflow"},
    "webhook": {"sendToHook", "askHook", "replaceHookAddress", "putWebhook", "getWebhookDelivery"},
    "time travel": {"getMoment"},
    "value lineage": {"findOrigin"},
}


async def test_summaries_use_the_words_of_the_manual(served: Served) -> None:
    operations = [each for methods in (await document(served))["paths"].values() for each in methods.values()]
    for word, expected in FOUND_BY.items():
        found = {each["operationId"] for each in operations if word.lower() in each["summary"].lower()}
        assert expected <= found, word
