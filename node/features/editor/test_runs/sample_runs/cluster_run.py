"""Starts a sample run for an API call, and renders its verdict as an API response."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any, Final, TypedDict, cast

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.ids import new_execution_id
from node.api.responses.render import value_json
from node.api.responses.replies import Reply, as_json
from node.authorization.caller import acting_as, current_caller
from node.authorization.permissions import Permission
from node.cluster.background import BackgroundService
from node.cluster.payloads.offload import offload_if_large
from node.coordinator.engine import FULL_TEST_RUN, TERMINAL, TEST_RUN_TAG, StartRequest
from node.errors import AgreementNeeded, NotFound, ThaiyyalError
from node.features.editor.test_runs.sample_runs.queries import GetVerdict
from node.schema.json_fields import Doc
from node.telemetry.trace_ids import current_trace

SAMPLE_TAG: Final = "sample"
"""The execution tag, set in addition to `TEST_RUN_TAG`, that holds the sample's name or `-`."""


class VerdictStep(TypedDict):
    """One step that ran in a sample run."""

    id: str
    path: Annotated[list[int], Doc("The iteration indexes of the enclosing loops.")]
    status: str
    value: Any
    error: Annotated[dict[str, Any] | None, Doc("`code`, `message`, `node` and `place`.")]
    attempts: int
    ports: Annotated[list[str], Doc("The ports through which an edge was taken.")]
    sampled: Annotated[bool, Doc("Whether the sample provided the step's result.")]
    cut: Annotated[bool, Doc("Whether the value was omitted because it is too large.")]


class VerdictDifference(TypedDict):
    """One difference from the sample's expectation."""

    place: str
    message: str
    expected: Any
    found: Any


class SampleVerdict(TypedDict):
    """The verdict of a sample run, as the API shows it."""

    id: str
    status: Annotated[
        str, Doc("The status of the execution. No other information is available until it ends.")
    ]
    passed: Annotated[bool, Doc("Whether the execution ended as the sample expects.")]
    final_output: Any
    error: Annotated[dict[str, Any] | None, Doc("`code`, `message`, `node` and `place`.")]
    differences: list[VerdictDifference]
    steps: Annotated[list[VerdictStep], Doc("The steps that ran, in dependency order.")]
    steps_total: int
    edges: Annotated[list[int], Doc("Indexes in the workflow's `edges` of the edges that were taken.")]
    unused: Annotated[list[str], Doc("Steps that have a result in the sample but were not reached.")]


class SampleRunBuilder(BackgroundService):
    """The interface of the service that parses workflows and samples outside the node's event loop."""

    async def on_sample(self, call: Call, workflow: bytes, sample: bytes) -> tuple[bytes, bytes]:
        """Return the test run's definition and encoded inputs. Raises `ApiError` for an invalid workflow or sample."""
        raise NotImplementedError


async def start_sample_run(
    call: Call, workflow: bytes, sample: bytes, *, wait_s: float, name: str = "", key: str | None = None
) -> SampleVerdict:
    """Start a sample run as an inline workflow of the caller, and return its verdict like `wait_for_verdict`.

    `workflow` and `sample` are JSON. `name` is the sample's name in execution lists. `key` is an idempotency key.
    """
    approval_needed: AgreementNeeded | None = None
    try:
        await call.check_inline_workflow()
    except AgreementNeeded as error:
        approval_needed = error  # validate first, so that nobody is asked to approve an invalid request
    definition, inputs = await call.node.service(SampleRunBuilder).on_sample(call, workflow, sample)
    if approval_needed is not None:
        raise approval_needed
    request = StartRequest(
        execution_id=new_execution_id(),
        workflow=definition,
        inputs=inputs,
        tags={TEST_RUN_TAG: FULL_TEST_RUN, SAMPLE_TAG: name or "-"},
        idempotency_key=key,
        by=call.caller,
        tenant=call.caller.tenant,
        trace=current_trace.get(),
        is_literal=True,
    )
    [started] = await call.node.engine.start([request], wait_s=0.0)
    if isinstance(started, ThaiyyalError):
        raise started
    if call.caller.change_request:  # the approver of the change request may lack read permission
        return _pending_verdict(started.id, started.status)
    return await wait_for_verdict(call, started.id, wait_s=wait_s)


async def wait_for_verdict(call: Call, execution_id: str, *, wait_s: float) -> SampleVerdict:
    """Wait up to `wait_s` for the run to end, and return its verdict.

    Raises `NotFound` or `Forbidden`.
    """
    with with_read_permission(call):
        view = await call.node.engine.get(execution_id, wait_s=wait_s)
        if not {TEST_RUN_TAG, SAMPLE_TAG} <= view.tags.keys():
            raise NotFound(f"execution {view.id} is not a test run with sample data, so it has no verdict")
        if view.status not in TERMINAL:
            return _pending_verdict(view.id, view.status)
        encoded = (await call.call_leader(GetVerdict(view.id))).outcome
    outcome: dict[str, Any] = await offload_if_large(
        len(encoded), lambda: msgspec.json.decode(value_json(encoded))
    )
    return cast("SampleVerdict", {"id": view.id, **outcome})


def verdict_reply(verdict: SampleVerdict) -> Reply:
    """Return the verdict with status 200 if the run has ended, and 202 otherwise."""
    return Reply(as_json(verdict), status=200 if verdict["status"] in TERMINAL else 202)


def _pending_verdict(execution_id: str, status: str) -> SampleVerdict:
    return SampleVerdict(
        id=execution_id,
        status="running" if status in TERMINAL else status,
        passed=False,
        final_output=None,
        error=None,
        steps_total=0,
        differences=[],
        steps=[],
        edges=[],
        unused=[],
    )


@contextmanager
def with_read_permission(call: Call) -> Iterator[None]:
    """Authorize the enclosed calls as reads, because using an execution's values for anything reads them."""
    caller = current_caller() or call.caller
    with acting_as(replace(caller, permission=Permission.READ.value) if caller.permission else caller):
        yield
