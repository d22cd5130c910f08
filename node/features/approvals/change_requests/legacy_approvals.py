"""Reads an approval while the cluster is below feature level 6.

The leader may not support `GetApproval` then. It can list approvals, and none of them has a form or content.
"""

from __future__ import annotations

from node.api.call import Call
from node.api.shared.queries import GetApproval
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.coordinator.run.encoded_values import NIL
from node.coordinator.state.executions.approval_request import WAITING
from node.errors import NotFound
from node.features.approvals.change_requests.queries import ListPendingApprovals
from node.schema.feature_levels import APPROVAL_FORMS_LEVEL


async def approval_from_list(call: Call, query: GetApproval) -> ApprovalRequestView:
    """Build the view of an approval from the caller's list of approvals. Raises NotFound.

    The only known approvers are the caller and those who have already approved.
    """
    for one in await call.call_leader(ListPendingApprovals()):
        if (one.execution_id, one.step, one.path) == (query.execution_id, query.step, query.path):
            return ApprovalRequestView(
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
        f"step {query.step[:200]} of execution {query.execution_id} is not waiting for your approval; "
        f"viewing other approvals requires cluster feature level {APPROVAL_FORMS_LEVEL}"
    )
