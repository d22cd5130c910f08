"""Tests that the cluster check explains why a start is rejected while some members run an earlier release."""

from __future__ import annotations

import pytest

from node.errors import Conflict, Unavailable
from node.features.workflows.validation.obstacles import ObstacleChecker
from node.features.workflows.validation.queries import CandidateWorker, ClusterReadiness
from node.language.loading.loader import load
from node.language.plan import compile_plan
from tests.support.rigs.language_v2_rig import v2
from tests.transcripts import transcribed

TITLED = {
    "language": 2,
    "inputs": {"n": {"title": "N"}},
    "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}],
}


async def test_a_title_of_an_input_waits_for_the_feature_level() -> None:
    old = CandidateWorker("old", None, {}, None)
    situation = ClusterReadiness(
        takers=[old], means=[], leader=old, level=5, levels={"old": 5, "new": 6},
        paused_queues=[], secrets={}, encrypted_by=[], is_full=False,
    )  # fmt: skip
    said = ObstacleChecker(compile_plan(load(TITLED)), situation, names_nodes=True)
    assert [(found.path, found.advice) for found in said.obstacles] == [
        ("inputs.n.title", "Upgrade node old.")
    ]
    assert [found.code for found in said.unchecked] == ["earlier_release"]
    async with v2(level=5) as it:
        for attempt in (it.start(TITLED), it.register("titled", TITLED)):
            with pytest.raises((Conflict, Unavailable), check=transcribed("title", "6")):
                await attempt
