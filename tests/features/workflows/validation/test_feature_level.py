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

NEW_SYNTAX = {
    "language": 2,
    "nodes": [{"id": "a", "type": "counter", "data": {"counter_op": "increment", "shared": False}}],
}


async def test_new_syntax_waits_for_the_feature_level() -> None:
    old = CandidateWorker("old", None, {}, None)
    situation = ClusterReadiness(
        takers=[old], means=[], leader=old, level=20, levels={"old": 20, "new": 21},
        paused_queues=[], secrets={}, encrypted_by=[], is_full=False,
    )  # fmt: skip
    said = ObstacleChecker(compile_plan(load(NEW_SYNTAX)), situation, names_nodes=True)
    assert [(found.path, found.advice) for found in said.obstacles] == [
        ("nodes[0].data.shared", "Upgrade node old.")
    ]
    async with v2(level=20) as it:
        for attempt in (it.start(NEW_SYNTAX), it.register("new", NEW_SYNTAX)):
            with pytest.raises((Conflict, Unavailable), check=transcribed("shared", "21")):
                await attempt
