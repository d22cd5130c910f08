"""The leader requests that a node needs to encrypt and decrypt classified values. They require feature level 8."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.security.classification import (
    InboundEncryption,
    check_classification,
    classification_of,
    inbound_encryption_for,
)
from node.coordinator.leader.security.key_release import ReleasedKeys, release_keys
from node.coordinator.run import commands
from node.coordinator.run.lifecycle.classification import classification_for_start
from node.language.messages import WorkflowClassification
from node.values.classified_format import KeyScope
from node.values.fields import Plain
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class GetInputClassification(Query[WorkflowClassification | None], frozen=True, tag=1):
    """Returns the classification of a workflow, identified as in a start. Raises `NotFound` or `RequestInvalid`."""

    method = "engine.marked"
    allowed_callers = "any node"
    tenant: str
    workflow: Plain | None
    workflow_id: str
    version: VersionPin

    async def execute(self, leader: Coordinator) -> WorkflowClassification | None:
        if self.workflow is not None:
            compiled = await leader._definitions.compiled(self.workflow)
            classification = classification_of(
                leader.state, self.tenant, self.workflow_id or compiled.workflow_id, compiled.control
            )
        else:
            compiled = await leader._compiled_version(
                leader._version(self.tenant, self.workflow_id, self.version)
            )
            classification = classification_for_start(
                leader.state, self.tenant, self.workflow_id, self.version, compiled.control
            )
        if classification is not None:
            await check_classification(
                leader.state, leader.signal_cipher.encryption, self.tenant, classification
            )
        return classification


class GetValueClassification(Query[InboundEncryption | None], frozen=True, tag=2):
    """Returns how to encrypt a value for a step, for the receivers of a signal, or otherwise for a result.

    The response is None if the execution has no classified data. Raises `NotFound` or `Conflict`.
    """

    method = "engine.marked"
    allowed_callers = "any node"
    execution_id: str
    step: str = ""
    signal: str = ""

    async def execute(self, leader: Coordinator) -> InboundEncryption | None:
        x, plan = await leader.live_or_ended(self.execution_id)
        steps = (
            [self.step]
            if self.step
            else leader.signal_steps.receivers(x, plan, self.signal)
            if self.signal
            else None
        )
        return inbound_encryption_for(leader.state, x, plan, steps)


class GetReaderKeys(Query[ReleasedKeys], frozen=True, tag=3):
    """Returns the keys that the caller may use. Each request is recorded, including retries."""

    method = "engine.marked"
    allowed_callers = "any node"
    is_near = True
    tenant: str
    locks: list[KeyScope]
    recorded: list[KeyScope]

    async def execute(self, leader: Coordinator) -> ReleasedKeys:
        return await release_keys(leader, self.tenant, self.locks, set(self.recorded))


class RegisterUploads(Mutation[None], frozen=True, tag=221):
    """Links uploads to an execution's key row, so that they are erased with it."""

    allowed_callers = "any node"
    row: Plain
    names: list[Plain]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(
            commands.TrackClassifiedUploads(self.row, self.names), size=sum(map(len, self.names))
        )
