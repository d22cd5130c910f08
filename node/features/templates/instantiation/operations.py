"""Implements the routes that test a template, create a workflow from it, and update that workflow."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from node.api.call import Call
from node.api.requests.idempotency import key_as_sent
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply, as_json
from node.authorization.caller import DRY_RUN, acting_as
from node.authorization.evaluator import SOME
from node.authorization.permissions import Permission
from node.errors import AgreementNeeded, Conflict, Forbidden, Problem, RequestInvalid, Unsigned
from node.features.editor.test_runs.sample_runs.cluster_run import start_sample_run, verdict_reply
from node.features.templates.background import TemplateService
from node.features.templates.gallery import GalleryTemplate, template_for
from node.features.templates.instantiation.bodies import (
    TemplateInstallBody,
    TemplateTrialBody,
    TemplateUpdateBody,
    TemplateUseBody,
)
from node.features.templates.instantiation.internal_calls import (
    call_route,
    find_missing_requirements,
    get_resource,
)
from node.features.templates.instantiation.messages import (
    BuiltWorkflow,
    MissingRequirement,
    PreparedSampleRun,
    TemplateJob,
    TemplateJobRejected,
)
from node.features.templates.instantiation.origins import workflow_with_origin
from node.features.templates.instantiation.responses import (
    TemplateEdition,
    TemplateTrial,
    TemplateUpdate,
    TemplateUse,
    WorkflowFields,
)

_NAMED_MAX: Final = 10  # items listed in one error


async def run_on_sample(call: Call, fields: TemplateTrialBody) -> AnyReply:
    """Run a template on one of its samples, for `api.try_template`."""
    source = await _template_of(call)
    prepared = await _run_job(
        call, PreparedSampleRun, source, fields.answers, task="try", sample=fields.sample
    )
    key = key_as_sent(call, None)
    try:
        verdict = await start_sample_run(
            call, prepared.workflow, prepared.values, wait_s=fields.wait_s, name=prepared.sample, key=key
        )
    except AgreementNeeded as error:
        if fields.asks_others:
            raise
        raise Forbidden(error.message) from None
    response: TemplateTrial = {**verdict, "sample": prepared.sample}
    return verdict_reply(response)


async def create_workflow(call: Call, fields: TemplateUseBody) -> AnyReply:
    """Create and register a workflow from a template, for `api.use_template`."""
    await _check_author(call)
    source = await _template_of(call)
    card, id = source.entry.card_object(), fields.id or source.entry.name
    _check_offered(source, fields.hash)
    built = await _run_job(call, BuiltWorkflow, source, fields.answers, task="use", workflow_id=id)
    missing, existing = (
        await find_missing_requirements(call, built, id),
        await get_resource(call, "workflows", id),
    )
    version = msgspec.json.decode(existing["version"]) if existing else None
    response: TemplateUse = {
        **_response_fields(id, built, missing),
        "schedule": Raw(built.response_fields["schedule"]),
        "registered": None,
        "existing_version": version,
    }
    if fields.dry_run:
        return Reply(as_json(response))
    _check_complete(built, () if fields.despite_lacks else missing)
    registration = {
        "name": card["title"],
        "description": card["description"],
        "if_version": fields.if_version,
        "hold": fields.hold,
        "reason": fields.reason or f"made from {_versioned_name(source)}",
        "check_callers": True,
    }
    return await _register(call, response, registration)


async def install_code(call: Call, fields: TemplateInstallBody) -> None:
    """Install a package or the Python steps of a template, for `api.install_template_code`."""
    from node.features.templates.instantiation import dependencies

    source = await template_for(call, call.parameters["catalogue"], call.parameters["name"])
    _check_offered(source, fields.hash)
    if fields.package:
        await dependencies.install_catalogue_package(call, source, fields.package)
    else:
        await dependencies.install_python_steps(call, source)


async def update_workflow(call: Call, fields: TemplateUpdateBody) -> AnyReply:
    """Merge a template's changes into a workflow, for `api.update_from_template`."""
    await _check_author(call)
    with _as_reader(call):
        view, origin = await workflow_with_origin(call)
    source = await template_for(call, origin.catalogue, origin.name)
    _check_offered(source, fields.hash)
    payload, results = bytes(view.payload or b""), msgspec.json.encode(fields.results)
    built = await _run_job(
        call,
        BuiltWorkflow,
        source,
        fields.answers,
        task="update",
        workflow_id=view.id,
        payload=payload,
        choices=fields.choices,
        results=results,
    )
    missing = await find_missing_requirements(call, built, view.id)
    encoded: dict[str, Any] = {name: Raw(value) for name, value in built.response_fields.items()}
    response: TemplateUpdate = {
        **_response_fields(view.id, built, missing),
        "template_changes": encoded["template_changes"],
        "own_changes": encoded["own_changes"],
        "conflicts": encoded["conflicts"],
        "added": encoded["added"],
        "vanished": encoded["vanished"],
        "schedule": encoded["schedule"],
        "samples": encoded["samples"],
        "registered": None,
        "version": view.version,
        "before": Raw(payload),
        "from": TemplateEdition(origin.version, origin.hash),
        "to": TemplateEdition(source.entry.version, source.entry.hash),
        "is_current": built.is_current,
    }
    if fields.dry_run or built.is_current:
        return Reply(as_json(response))
    if fields.if_version not in (None, view.version):
        text = (
            f"{view.id} is at version {view.version}, not {fields.if_version}: somebody else has changed it"
        )
        raise Conflict(f"{text}. Review the update again")
    _check_complete(built, () if fields.despite_lacks else missing)
    if built.open:
        advice = 'Provide `choices`, which maps each conflict\'s key to "mine" or "template".'
        raise _conflict_error("you and the template have both changed", built.open, advice)
    if built.failed and not fields.despite_samples:
        advice = (
            "Provide `results` for the steps that you added, or set `despite_samples` if the difference is "
            "intended."
        )
        raise _conflict_error("the updated workflow fails its samples", built.failed, advice)
    reason = f"updated to {_versioned_name(source)}{', despite its samples' * bool(built.failed)}"
    registration = {
        "name": view.name,
        "description": view.description,
        "if_version": view.version,
        "if_hash": view.hash,
        "hold": fields.hold,
        "reason": fields.reason or reason,
        "check_callers": not fields.force,
    }
    return await _register(call, response, registration)


async def _check_author(call: Call) -> None:
    """Require write permission on some workflow, even for a dry run. Registration checks the specific one."""
    with suppress(AgreementNeeded, Unsigned):
        await call.check(Permission.WRITE, SOME)


@contextmanager
def _as_reader(call: Call) -> Iterator[None]:
    """Authorize the enclosed lookups with read permission only, and without approval."""
    caller = call.caller
    with acting_as(
        replace(caller, permission=Permission.WORKFLOWS.value, agreed=(DRY_RUN,))
        if caller.permission
        else caller
    ):
        yield


async def _template_of(call: Call) -> GalleryTemplate:
    await call.check(Permission.WORKFLOWS, SOME)
    return await template_for(call, call.parameters["catalogue"], call.parameters["name"])


def _check_offered(source: GalleryTemplate, hash: str | None) -> None:
    if why := source.entry.withdrawn:
        advice = (
            "Find another template: `thaiyyal-node templates list`. Workflows created from this one are not "
            "affected."
        )
        text = f"{source.catalogue}/{source.entry.name} was withdrawn: {why}"
        raise ApiError("conflict", text, what_to_do=advice)
    if hash not in (None, source.entry.hash):
        raise Conflict(
            f"the template has changed in the meantime and is now {_versioned_name(source)}: review it again"
        )


def _check_complete(built: BuiltWorkflow, missing: Sequence[MissingRequirement]) -> None:
    if built.unanswered:
        problems = [Problem(f"answers.{name}", "is required") for name in built.unanswered]
        raise RequestInvalid(
            f"the template requires values for these parameters: {', '.join(built.unanswered)}",
            problems=problems,
        )
    if missing:
        advice = "Create what is missing, and try again."
        raise _conflict_error("the workflow would not be able to run", [each.why for each in missing], advice)


def _conflict_error(what: str, things: Sequence[str], advice: str) -> ApiError:
    more = f"; and {len(things) - _NAMED_MAX} more" if len(things) > _NAMED_MAX else ""
    return ApiError("conflict", f"{what}: {'; '.join(things[:_NAMED_MAX])}{more}", what_to_do=advice)


async def _run_job[T: (BuiltWorkflow, PreparedSampleRun)](
    call: Call, kind: type[T], source: GalleryTemplate, answers: dict[str, Any], **more: Any
) -> T:
    job = TemplateJob(
        catalogue=source.catalogue,
        name=source.entry.name,
        files=source.files,
        answers=msgspec.json.encode(answers),
        packages=list((await call.node.catalog.current()).values()),
        loaded=[each["name"] for each in call.node.step_types()],
        **more,
    )
    result = await call.node.service(TemplateService).filling.run_job(job, who=call.caller.subject)
    if isinstance(result, TemplateJobRejected):
        raise RequestInvalid(result.message, problems=[Problem(*each) for each in result.problems])
    assert isinstance(result, kind)
    return result


def _response_fields(id: str, built: BuiltWorkflow, missing: list[MissingRequirement]) -> WorkflowFields:
    return {
        "id": id,
        "workflow": Raw(built.workflow),
        "needs": built.needs,
        "lacks": missing,
        "unanswered": built.unanswered,
    }


async def _register(call: Call, response: TemplateUse | TemplateUpdate, fields: dict[str, Any]) -> AnyReply:
    """Register the workflow. An error or a pending approval is returned as the registration route sent it."""
    body = msgspec.json.encode({"id": response["id"], "workflow": response["workflow"], **fields})
    reply = await call_route(call, "POST", "/v1/workflows", body)
    if reply.status not in (200, 201):
        return reply
    document = {**response, "registered": Raw(reply.body.strip())}
    return Reply(as_json(document), status=reply.status, headers=reply.headers)


def _versioned_name(source: GalleryTemplate) -> str:
    return f"{source.catalogue}/{source.entry.name} {source.entry.version}"
