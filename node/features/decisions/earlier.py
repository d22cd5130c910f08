"""A question while the cluster is below feature level 6. Its leader may know no questions, but it lists approvals, and
all of them are plain."""

from __future__ import annotations

from node.api.questions import GetQuestion
from node.api.server import Call
from node.coordinator.leader.asking import QuestionView
from node.coordinator.run.values import NIL
from node.coordinator.state.asked import WAITING
from node.errors import NotFound
from node.features.decisions.questions import ListApprovals


async def as_listed(call: Call, asked: GetQuestion) -> QuestionView:
    """Of its approvers only the caller is known, and those who have agreed. Raises NotFound."""
    for one in await call.ask(ListApprovals()):
        if (one.execution_id, one.step, one.path) == (asked.execution_id, asked.step, asked.path):
            return QuestionView(
                execution_id=one.execution_id,
                tenant=call.caller.tenant,
                workflow_id=one.workflow_id,
                step=one.step,
                path=one.path,
                signal=one.signal,
                status=WAITING,
                title=NIL,
                text=NIL,
                names=(),
                values=[],
                form=b"{}",
                choices=(),
                link=False,
                since=one.at,
                until=one.until,
                closed_at=0.0,
                approvers=[*one.agreed, call.caller.subject],
                needed=len(one.agreed) + one.missing,
                outcome=NIL,
                talk=[],
                why_not="",
                may_reply=False,
            )
    raise NotFound(
        f"step {asked.step[:200]} of execution {asked.execution_id} does not wait for your decision; other questions "
        "are shown once every node has feature level 6"
    )
