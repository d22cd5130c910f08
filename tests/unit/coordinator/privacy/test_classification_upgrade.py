"""Definitions with `class` and `subject` that release 0.1.0 stored, when they were editor data."""

from __future__ import annotations

import json
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from node.coordinator.compiler import language_compiler
from node.coordinator.operations import TerminateOperation
from node.coordinator.run import commands as c
from node.coordinator.state.state import decode_control
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid
from node.features.privacy.classification.data_flow import LEGACY_VERSION_WARNING, DataFlowAnalyzer
from node.features.privacy.classification.state import PutClassification
from node.features.privacy.classification.validation import classification_warnings
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.workflow_classification import classification_of
from node.language.messages import NewDataKey, WorkflowClassification
from node.schema.feature_levels import LEVEL_0_1
from node.worker.messages import AttemptLoss
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import Rig, running, settle


class WithMasterKey:
    async def class_key(self, tenant: str) -> bytes:
        return bytes(32)


def file(*classes: str, **more: Any) -> bytes:
    steps = [step(f"s{at}", "expression", {"class": name}, expression="1") for at, name in enumerate(classes)]
    return json.dumps(flow(*steps, **more)).encode()


def cluster(tmp_path):
    return running(tmp_path, {}, compile_payload=language_compiler(), behave=lambda task: None)


async def start(rig: Rig, **named: Any) -> None:
    (view,) = await rig.engine.starts.start([rig.request(**{"workflow": None} | named)])
    if isinstance(view, Exception):
        raise view


def stored_classification(rig: Rig, id: str) -> WorkflowClassification | None:
    """Return the workflow's classification as signals and parent executions look it up."""
    state = rig.engine.state
    return classification_of(
        state, "default", id, state.definitions[state.workflows[id].versions[-1].plan].plan
    )


async def register_as_old_leader(rig: Rig, id: str, raw: bytes) -> None:
    """Register a workflow as release 0.1.0 did, under the rules of its feature level."""
    compiled = language_compiler()(raw)
    put = c.PutDefinition(compiled.plan, compiled.payload, encode(replace(compiled.control, marks=None)))
    with patch.object(rig.engine.state, "level", LEVEL_0_1):
        await rig.engine.commands.propose(c.RegisterWorkflow(id, compiled.plan, "", ""), first=put)


@pytest.mark.parametrize("name", ["health", "wide box"])
async def test_a_version_from_before_the_upgrade_still_runs_without_a_master_key(tmp_path, name):
    raw = file(name, subject="inputs.a", workflow_id="w")
    async with cluster(tmp_path) as rig:
        await register_as_old_leader(rig, "w", raw)
        await start(rig, workflow_id="w")
        await start(rig, workflow=raw)
        assert stored_classification(rig, "w") is None
        ways = DataFlowAnalyzer(rig.engine, "default")
        followed = await ways.analyze(await ways.current_plan("w"))
        assert (
            followed.data_flow.classes,
            classification_warnings("w", WorkflowClassification(), followed),
        ) == ((), [LEGACY_VERSION_WARNING])
        with pytest.raises(RequestInvalid, check=transcribed()):
            await rig.engine.workflows.register(workflow_id="w", payload=raw)


async def test_the_host_of_a_lost_attempt_is_recorded_from_the_stored_classification(tmp_path):
    raw = json.dumps(flow(step("pay", "http", method="POST", url="https://bank.example/{{ inputs.a }}")))
    classification = WorkflowClassification(inputs={"a": ("payment",)}, hosts={"pay": "bank.example"})
    async with cluster(tmp_path) as rig:
        rig.engine.signal_cipher.encryption = WithMasterKey()
        await rig.engine.workflows.register(workflow_id="w", payload=raw.encode())
        await rig.engine.commands.propose(PutClassification("default", "w", classification))
        row = NewDataKey((1).to_bytes(13, "big"), bytes(16))
        await start(rig, workflow_id="w", marks=classification, row=row)
        await settle()
        rig.workers.finish(rig.workers.seen[0], AttemptLoss("runner_died", "gone", True, True))
        await settle()
        assert key_rows_of(rig.engine.state).get(row.id).hosts == ("bank.example",)


async def test_classification_applies_only_to_the_workflow_that_is_registered_again(tmp_path):
    raw = file("health", "wide")
    async with cluster(tmp_path) as rig:
        for id in ("w", "other"):
            await register_as_old_leader(rig, id, raw)
        await start(rig, workflow_id="w")
        await rig.engine.operations.execute(f"{1:026x}", TerminateOperation())
        await rig.engine.replica.flush()
        rig.engine.signal_cipher.encryption = WithMasterKey()
        again = await rig.engine.workflows.register(workflow_id="w", payload=raw)
        assert (again.version, stored_classification(rig, "w").steps) == (1, {"s0": ("health",)})
        assert stored_classification(rig, "other") is None
        await start(rig, workflow_id="other")
        await rig.engine.operations.execute(f"{2:026x}", TerminateOperation())
        await rig.engine.replica.flush()
        _, control = await rig.engine.stores.read_history(lambda history: history.record(f"{2:026x}"))
        assert decode_control(control).marks is not None, "a retry takes its plan from the history"
