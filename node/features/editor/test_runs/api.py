"""The `/v1/trials` routes: preview a step's variables or an expression, and start test runs."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Collection
from contextlib import suppress
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.body_classification import classify_body_inputs, decode_if_classifiable
from node.api.change_requests.capture import BodyClassification
from node.api.ids import new_execution_id
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.bodies import InputsObject, ShortText, WorkflowId, WorkflowObject
from node.api.requests.idempotency import key_as_sent
from node.api.requests.short_ids import execution_id_of, execution_named
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import execution_reply
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.key_addresses import ADDRESS_CHARS_MAX
from node.authorization.caller import acting_as
from node.authorization.evaluator import SOME
from node.authorization.permissions import Permission
from node.coordinator.engine import FULL_TEST_RUN, TEST_RUN_TAG, StartRequest
from node.errors import AgreementNeeded, Forbidden, NotFound, Problem, RequestInvalid, ThaiyyalError
from node.features.editor.test_runs.background import EditorProcessPool
from node.features.editor.test_runs.classification import classify_test_run
from node.features.editor.test_runs.installed_steps import PythonStepInfo, packages_for
from node.features.editor.test_runs.messages import (
    EditorJob,
    EncodedTestRun,
    PreviewResponse,
    RunOutline,
    ValuesRequest,
)
from node.features.editor.test_runs.queries import GetSourceExecutionValues, SourceExecutionValues
from node.features.editor.test_runs.render import render_test_run
from node.features.editor.test_runs.responses import EditorRunView, EvaluationResponse, ScopeResponse
from node.features.editor.test_runs.sample_runs.cluster_run import (
    SampleVerdict,
    start_sample_run,
    verdict_reply,
    wait_for_verdict,
    with_read_permission,
)
from node.language.loading.loader import steps_max
from node.language.messages import WorkflowClassification
from node.language.v2.plan import LOOP_DEPTH_MAX
from node.schema.json_fields import Doc
from node.telemetry.trace_ids import current_trace
from node.values.class_keys import ClassKeys
from node.values.classified_format import KeyScope

TAG: Final = "test runs"
TAG_ABOUT: Final = (
    "Test runs of an unsaved workflow, with sample data and mocks, and previews of its expressions"
)


executions_max: Final = 10
text_chars_max: Final = 100_000
wait_s_max: Final = 300.0

_PLACE: Final = re.compile(r"\b(?:nodes|edges)\[\d+\]")
WaitSeconds = Annotated[float, Meta(ge=0, le=wait_s_max), Doc("Seconds to wait for the test run to end.")]
_PREVIEW_PROBLEMS: Final = (400, 404, 408, 413, 415, 422, 429, 503)

ExecutionId = Annotated[str, Meta(min_length=1, max_length=ADDRESS_CHARS_MAX)]
ItemNumber = Annotated[int, Meta(ge=0, le=10**9)]
Executions = ExecutionId | Annotated[list[ExecutionId], Meta(max_length=executions_max)] | None
Item = ItemNumber | Annotated[list[ItemNumber], Meta(max_length=LOOP_DEPTH_MAX)] | None


class LookBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The body of `POST /v1/trials:look`.

    Values come from `inputs`, then from the workflow's `_samples`, then from `execution`.

    - `execution`: an ID, or a list of IDs, of which the first that has a value is used.
    - `item`: the index of the loop item, or a list of indexes for nested loops.
    - `field`: a field of the step's data. The expression of an array step sees the first element.
    """

    workflow: WorkflowObject
    step: ShortText
    execution: Executions = None
    item: Item = None
    inputs: InputsObject | UnsetType = UNSET
    field: Annotated[str, Meta(max_length=1000)] = ""


class EvaluateBody(LookBody, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The body of `POST /v1/trials:evaluate`: the same fields as for `:look`, plus the text to evaluate."""

    text: Annotated[str, Meta(max_length=text_chars_max)]
    kind: Literal["expression", "template"] = "expression"


class TrialBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The body of `POST /v1/trials`. Values are resolved as for `:look`.

    - `up_to`: also run everything that leads to the step.
    - `to_end`: run the whole workflow, reusing the results of `execution` that are still valid.
    - `send`: the steps that are allowed to write.
    - `draft_of`: run with the permissions of this workflow. The caller must be allowed to register it.
    """

    workflow: WorkflowObject
    step: ShortText | None = None
    execution: Executions = None
    item: Item = None
    inputs: InputsObject | UnsetType = UNSET
    up_to: bool = False
    to_end: bool = False
    send: Annotated[list[ShortText], Meta(max_length=steps_max)] = []
    idempotency_key: ShortText | None = None
    wait_s: Annotated[float, Meta(ge=0, le=wait_s_max)] = 0.0
    draft_of: WorkflowId | None = None


class SampleBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The body of `POST /v1/trials:sample`: a workflow and the sample to run it on."""

    workflow: WorkflowObject
    sample: Annotated[
        Raw,
        Meta(
            description="{inputs, results, expect}: `results` maps the id of each step with side effects to "
            "its mock result.",
            extra_json_schema={"type": "object"},
        ),
    ]
    idempotency_key: ShortText | None = None
    wait_s: Annotated[float, Meta(ge=0, le=wait_s_max)] = 30.0


@Route(
    "POST /v1/trials:look",
    "lookAtStep",
    Permission.READ,
    {200: ScopeResponse},
    body=LookBody,
    problems=_PREVIEW_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def look(call: Call) -> AnyReply:
    """Preview the variables that a step's expressions can read, with their known values.

    This changes nothing, and works even if the workflow has errors.
    """
    await call.check(Permission.READ, SOME)
    fields = await call.read(LookBody)
    return Reply((await _run_job(call, PreviewResponse, fields, task="look", field=fields.field))[0].json)


@Route(
    "POST /v1/trials:evaluate",
    "evaluateText",
    Permission.READ,
    {200: EvaluationResponse},
    body=EvaluateBody,
    problems=_PREVIEW_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def evaluate(call: Call) -> AnyReply:
    """Evaluate an expression or template in a step, or explain why it has no value.

    This changes nothing. Secrets are shown as `***`.
    """
    await call.check(Permission.READ, SOME)
    fields = await call.read(EvaluateBody)
    found, _ = await _run_job(
        call, PreviewResponse, fields, task=fields.kind, field=fields.field, text=fields.text
    )
    return Reply(found.json)


async def _derive_test_run(
    call: Call, fields: TrialBody
) -> tuple[EncodedTestRun, WorkflowClassification | None, tuple[bytes, ...]]:
    """Return the test run to start, its classification, and the key rows of its source executions."""
    task = "to_end" if fields.to_end else "up_to" if fields.up_to else "step"
    with acting_as(
        replace(call.caller, wants_masks=False, change_request=0)
    ):  # unmasked: only the steps see them
        test_run, runs = await _run_job(call, EncodedTestRun, fields, task=task, send=tuple(fields.send))
    classification = await classify_test_run(call, test_run, runs, fields.draft_of or "")
    return test_run, classification, tuple(run.row for run in runs if run.row)


async def _check_no_mistakes(call: Call, workflow: bytes, used: Collection[str]) -> None:
    """Raise RequestInvalid for the mistakes in the `used` steps and edges. The rest of a draft may be unfinished."""
    report = await asyncio.to_thread(call.node.check, workflow, packages=await call.node.catalog.current())
    mistakes = report.problems if report.plan is not None else ()
    if found := [each for each in mistakes if each.path.partition(".")[0] in used]:
        raise RequestInvalid(f"{found[0].path}: {found[0].message}", code="workflow_invalid", problems=found)


async def _classify_body(call: Call, body: bytes) -> BodyClassification:
    fields = decode_if_classifiable(call, body)
    if fields is None or fields.inputs is UNSET:
        return BodyClassification()
    _, classification, sources = await _derive_test_run(call, fields)
    return (await classify_body_inputs(call, classification, fields.inputs))._replace(sources=sources)


@Route(
    "POST /v1/trials",
    "startTrial",
    Permission.START,
    {200: "Execution", 202: "Execution"},
    body=TrialBody,
    classify_body=_classify_body,
    problems=(*CREATE_PROBLEMS, 404),
    resource=CHECKED_ON_LOOKUP,
)
async def start_test_run(call: Call) -> AnyReply:
    """Start a test run of one step, of everything up to it, or of everything that an edit affects.

    It is rejected if a step that is not listed in `send` would write. A test run is an execution of an inline workflow,
    and is authorized as one.
    """
    approval_needed: AgreementNeeded | None = None
    try:
        await call.check_inline_workflow()
    except AgreementNeeded as error:
        approval_needed = error  # validate first, so that nobody is asked to approve an invalid request
    fields = await call.read(TrialBody)
    key = key_as_sent(call, fields.idempotency_key)
    if fields.up_to and fields.to_end:
        raise invalid_value(
            "to_end",
            "cannot be combined with `up_to`: a test run ends either at the step or at the end of the "
            "workflow",
        )
    if fields.step is None and not fields.to_end:
        message = "is required unless `to_end` is set"
        raise ApiError("missing_field", f"step: {message}", problems=[Problem("step", message)])
    test_run, classification, sources = await _derive_test_run(call, fields)
    await _check_no_mistakes(call, bytes(fields.workflow), set(test_run.places.values()))
    if approval_needed is not None:
        raise approval_needed
    tags = {TEST_RUN_TAG: FULL_TEST_RUN if fields.to_end or fields.step is None else fields.step}
    request = StartRequest(
        execution_id=new_execution_id(),
        workflow=test_run.definition,
        inputs=test_run.inputs,
        tags=tags | ({"corrects": test_run.corrects} if test_run.corrects else {}),
        idempotency_key=key,
        digest=await _digest(call, fields, classification) if key is not None else b"",
        by=call.caller,
        tenant=call.caller.tenant,
        trace=current_trace.get(),
        draft_of=fields.draft_of or "",
        extra_classification=classification,
        sources=sources,
    )
    [started] = await call.node.engine.start(
        [request], wait_s=0.0 if call.caller.change_request else fields.wait_s
    )
    if isinstance(started, ThaiyyalError):
        raise _with_source_paths(started, test_run.places)
    return execution_reply(started, is_new=True)


@Route(
    "GET /v1/trials/{id}",
    "getTrial",
    Permission.READ,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get_test_run(call: Call, *, wait_s: WaitSeconds = 0.0) -> EditorRunView:
    """Get the step results of a test run. Steps in loops report the result for the selected item."""
    view = await call.node.engine.get(await execution_id_of(call), steps=True, wait_s=wait_s)
    if TEST_RUN_TAG not in view.tags:
        raise NotFound(
            f"execution {view.id} is not a test run; GET /v1/executions/{view.id} returns its results"
        )
    return render_test_run(view)


@Route(
    "POST /v1/trials:sample",
    "trySample",
    Permission.START,
    {200: SampleVerdict, 202: SampleVerdict},
    body=SampleBody,
    problems=(*CREATE_PROBLEMS, 404),
    resource=CHECKED_ON_LOOKUP,
)
async def start_on_sample(call: Call) -> AnyReply:
    """Start a test run of a whole workflow on sample data. Steps with effects are mocked, so nothing is sent.

    This is an execution of an inline workflow, and is authorized as one. Returns 202 if it has not ended within
    `wait_s`.
    """
    with suppress(AgreementNeeded):  # raised later, once the request is known to be valid
        await call.check_inline_workflow()
    fields = await call.read(SampleBody)
    key = key_as_sent(call, fields.idempotency_key)
    workflow, sample = bytes(fields.workflow), bytes(fields.sample)
    return verdict_reply(await start_sample_run(call, workflow, sample, wait_s=fields.wait_s, key=key))


@Route(
    "GET /v1/trials/{id}/verdict",
    "getSampleVerdict",
    Permission.READ,
    {200: SampleVerdict, 202: SampleVerdict},
    problems=(400, 404, 409, 429, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get_verdict(call: Call, *, wait_s: WaitSeconds = 0.0) -> AnyReply:
    """Get the verdict of a test run on sample data: step values, the path taken, and unmet expectations."""
    return verdict_reply(await wait_for_verdict(call, await execution_id_of(call), wait_s=wait_s))


async def _run_job[T: (PreviewResponse, EncodedTestRun)](
    call: Call, kind: type[T], fields: LookBody | TrialBody, **task: Any
) -> tuple[T, list[RunOutline]]:
    """Run a job in a subprocess, which requests recorded values as it needs them."""

    async def fetch(request: ValuesRequest) -> SourceExecutionValues:
        return await call.call_leader(
            GetSourceExecutionValues(
                request.execution_id,
                request.steps,
                request.inputs,
                request.definition,
                is_whole=issubclass(kind, EncodedTestRun),
            )
        )

    named = [fields.execution] if isinstance(fields.execution, str) else fields.execution or []
    with with_read_permission(call):
        job = EditorJob(
            workflow=bytes(fields.workflow),
            step=fields.step,
            runs=[
                await _outline(call, each, is_copied=kind is EncodedTestRun) for each in dict.fromkeys(named)
            ],
            item=(fields.item,) if isinstance(fields.item, int) else tuple(fields.item or ()),
            inputs=None
            if fields.inputs is UNSET or bytes(fields.inputs) == b"null"
            else bytes(fields.inputs),
            own=call.server.singleton(PythonStepInfo).effects(call),
            with_code=call.server.singleton(PythonStepInfo).with_code(call),
            packages=await packages_for(call, bytes(fields.workflow)),
            **task,
        )
        result = await call.node.service(EditorProcessPool).run_for_call(call, job, fetch)
    assert isinstance(result, kind)
    return result, job.runs


async def _outline(call: Call, given: str, *, is_copied: bool) -> RunOutline:
    """Return the outline of a source execution.

    `is_copied` means that its values go into a test run, which is visible to everyone who can see inline workflows.
    """
    execution_id = await execution_named(call, given)
    found = await call.call_leader(GetSourceExecutionValues(execution_id))
    if is_copied and found.hidden_from_viewers:
        raise Forbidden(
            f"policies hide the executions of {found.hidden_from_viewers} from viewers, but a test run "
            f"would show them the values of {execution_id}: test with your own values, or have "
            'Workflow::"inline" hidden as well'
        )
    return RunOutline(
        execution_id,
        found.types,
        found.tags.get(TEST_RUN_TAG, FULL_TEST_RUN) == FULL_TEST_RUN,
        found.classification,
        found.row,
    )


async def _digest(call: Call, fields: TrialBody, classification: WorkflowClassification | None) -> bytes:
    """Return the idempotency digest. It covers the request, because computed values such as `now()` vary."""
    sent = msgspec.json.encode(replace(fields, wait_s=0.0, idempotency_key=None))
    if classification is not None and call.node.opening.may_have_marks(call.caller.tenant, or_unheard=True):
        return (
            ClassKeys(await call.node.opening.class_key(call.caller.tenant))
            .encryptor(KeyScope(b"", ()))
            .digest(sent)
        )
    encryptor = await call.node.opening.encryptor_for_new()
    return hashlib.sha256(sent).digest() if encryptor is None else encryptor.digest(sent)


def _with_source_paths(error: ThaiyyalError, source_paths: dict[str, str]) -> ThaiyyalError:
    """Rewrite the paths in the error to refer to the workflow that the caller sent."""
    if not isinstance(error, RequestInvalid):
        return error

    def moved(text: str) -> str:
        return _PLACE.sub(lambda found: source_paths.get(found[0], found[0]), text)

    problems = [Problem(moved(each.path), moved(each.message), each.code) for each in error.problems]
    return RequestInvalid(
        moved(error.message), code=error.detail_code, status=error.status, problems=problems
    )
