"""Sends a signal to `WORKFLOW/KEY`, and optionally starts the workflow if no execution can receive it."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec.structs import replace

from node.api.call import Call
from node.api.ids import new_execution_id
from node.api.requests.bodies import InputsObject, encode_raw_inputs
from node.api.requests.workflow_names import VersionOrLabel
from node.api.responses.problems import ApiError
from node.api.shared.key_addresses import find_by_address
from node.api.shared.queries import SendSignalByKey
from node.api.shared.rounded_decimals import refuse_rounded_start
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.coordinator.engine import ExecutionView, KeyedSignal, StartOptions, StartRequest
from node.errors import AgreementNeeded, Conflict, RequestInvalid, ThaiyyalError
from node.features.executions.lifecycle.starts import Tags
from node.telemetry.trace_ids import current_trace

_RECEIVERS_MAX: Final = 20
"""The most executions that a signal follows while its key changes hands."""


class SignalStart(Struct, frozen=True, forbid_unknown_fields=True):
    """The execution to start if no execution with the business key can receive the signal."""

    inputs: InputsObject | UnsetType = UNSET
    version: VersionOrLabel | None = None
    priority: Annotated[int, Meta(ge=0, le=9)] = 5
    tags: Tags = {}


async def signal_by_key(call: Call, address: str, signal: SendSignalByKey) -> ExecutionView:
    """Send a signal to the execution that the address has named, or to the one that has taken its place since."""
    for _ in range(_RECEIVERS_MAX):
        try:
            return await call.call_leader(signal)
        except Conflict, RequestInvalid:
            id = await find_by_address(call.node, call.caller, address, signal=signal.name)
            if id in ("", signal.execution_id):
                raise
            signal = replace(signal, execution_id=id)
    raise Conflict("the business key keeps changing hands; send the signal again")


async def signal_or_start(
    call: Call, address: str, signal: KeyedSignal, start: SignalStart, payload_text: Raw | UnsetType
) -> ExecutionView:
    """Send a signal by key, or atomically start an execution that receives it."""
    workflow, _, key = address.partition("/")
    if not workflow or not key:
        raise ApiError("invalid_value", "`start` needs both parts of WORKFLOW/KEY in the path")
    try:
        for permission in (Permission.OPERATE, Permission.START):
            await call.check(permission, PolicyResource("Workflow", workflow))
    except AgreementNeeded as error:  # A change request would have to store the key.
        advice = "Start the execution and send the signal in separate requests, which can wait for approval."
        raise ApiError(error.code, error.message, what_to_do=advice) from None
    request = StartRequest(
        execution_id=new_execution_id(),
        workflow_id=workflow,
        version=start.version,
        inputs=None if start.inputs is UNSET else encode_raw_inputs(bytes(start.inputs), "start.inputs"),
        priority=start.priority,
        tags=start.tags,
        by=call.caller,
        tenant=call.caller.tenant,
        trace=current_trace.get(),
        options=StartOptions(key, signal=signal),
    )
    texts = (bytes(each) for each in (start.inputs, payload_text) if each is not UNSET)
    await refuse_rounded_start(call, b" ".join(texts), request)
    [result] = await call.node.engine.start([request])
    if isinstance(result, ThaiyyalError):
        raise result
    return result
