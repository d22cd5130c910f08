"""Starts the `notify` workflow of an SLO or a budget, or a failure handler, exactly once for each alert.

An alert stays in the replicated state under its id until its start has been recorded there. Any node that finds it
pending starts the workflow, always with the same idempotency key and inputs.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from node.api.ids import new_execution_id
from node.authorization.caller import Caller
from node.coordinator.engine import StartRequest
from node.errors import NotFound, NotLeader, OutcomeUnknown, RequestInvalid, ThaiyyalError, WrongPartition
from node.language import codec
from thaiyyal.api.workflows.names import split_name

if TYPE_CHECKING:
    from node.cluster.interfaces import ExecutionStarter
    from node.coordinator.coordinator import Coordinator

PROBLEM_CHARS_MAX: Final = 500


def notification_request(notify: str, inputs: Mapping[str, Any], id: str, by: Caller) -> StartRequest:
    """Build a start request in the tenant of `by`. It creates one execution, however often it is sent."""
    workflow_id, pin = split_name(notify)
    return StartRequest(
        execution_id=new_execution_id(),
        workflow_id=workflow_id,
        version=pin,
        inputs=codec.encode(inputs),
        idempotency_key=f"{id}/{notify}",
        tenant=by.tenant,
        by=by,
    )


async def start_notification(start: ExecutionStarter, request: StartRequest, owner: str) -> tuple[str, str]:
    """Start the workflow on behalf of `owner`. Return (the execution's id, ""), or ("", why it was not started).

    Raises an error if the outcome is unknown, in which case the caller must send the request again.
    """
    [started] = await start([replace(request, owner=owner)])
    if isinstance(started, OutcomeUnknown | NotLeader | WrongPartition):
        raise started
    if isinstance(started, ThaiyyalError):
        return "", started.message[:PROBLEM_CHARS_MAX]
    return started.id, ""


async def check_notify_workflow(
    leader: Coordinator,
    tenant: str,
    notify: str,
    sample_inputs: Mapping[str, Any],
    *,
    sender: str,
    field: str = "notify",
) -> None:
    """Raise `NotFound` or `RequestInvalid` if the `notify` workflow would not start with these inputs."""
    workflow_id, pin = split_name(notify)
    try:
        await leader.workflows.check_inputs(tenant, workflow_id, pin, codec.encode(sample_inputs))
    except NotFound as error:
        raise NotFound(f"{error.message} ({field} must name a workflow of tenant {tenant})") from error
    except RequestInvalid as error:
        text = (
            f"{field}: {workflow_id} would fail to start: {error.message}. {sender} provides "
            f"{', '.join(sorted(sample_inputs))}"
        )
        raise RequestInvalid(f"{text}; its other inputs need defaults") from error
