"""What a node asks the leader in order to seal and open marked values. From feature level 8 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.questions import Change, Question
from node.coordinator.leader.marking import Entry, check_marks, entry_of, marks_of
from node.coordinator.leader.unlocking import Unlocked, unlock
from node.coordinator.run import commands
from node.coordinator.run.marking import marks_of_name
from node.values.fields import Plain
from node.values.marked import Lock
from thaiyyal.names import Pin
from workflow.messages import Marks

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class GetMarks(Question[Marks | None], frozen=True, tag=1):
    """Of a workflow, named as a start does. Raises what that would: NotFound, RequestInvalid."""

    method = "engine.marked"
    asked_by = "any node"
    tenant: str
    workflow: Plain | None
    workflow_id: str
    version: Pin

    async def answer(self, leader: Coordinator) -> Marks | None:
        if self.workflow is not None:
            compiled = await leader._definitions.compiled(self.workflow)
            marks = marks_of(
                leader.state, self.tenant, self.workflow_id or compiled.workflow_id, compiled.control
            )
        else:
            compiled = await leader._compiled_version(
                leader._version(self.tenant, self.workflow_id, self.version)
            )
            marks = marks_of_name(leader.state, self.tenant, self.workflow_id, self.version, compiled.control)
        if marks is not None:
            await check_marks(leader, self.tenant, marks)
        return marks


class GetEntry(Question[Entry | None], frozen=True, tag=2):
    """For a value that is sent to a step of an execution, or to those that take a signal; with neither it stands for a
    result. None: the execution has nothing marked. Raises NotFound, Conflict."""

    method = "engine.marked"
    asked_by = "any node"
    execution_id: str
    step: str = ""
    signal: str = ""

    async def answer(self, leader: Coordinator) -> Entry | None:
        x, plan = await leader.live_or_ended(self.execution_id)
        steps = (
            [self.step]
            if self.step
            else leader.signalling.takers(x, plan, self.signal)
            if self.signal
            else None
        )
        return entry_of(leader.state, x, plan, steps)


class Unlock(Question[Unlocked], frozen=True, tag=3):
    """The keys that whoever asks may have. Asked twice, it is recorded twice."""

    method = "engine.marked"
    asked_by = "any node"
    is_near = True
    tenant: str
    locks: list[Lock]
    recorded: list[Lock]

    async def answer(self, leader: Coordinator) -> Unlocked:
        return await unlock(leader, self.tenant, self.locks, set(self.recorded))


class NoteUploads(Change[None], frozen=True, tag=221):
    """See the command."""

    asked_by = "any node"
    row: Plain
    names: list[Plain]

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(commands.NoteUploads(self.row, self.names), size=sum(map(len, self.names)))
