"""A template tried and used, and the template of a workflow. `making.py` has the work, and is loaded when it is asked
for."""

from __future__ import annotations

from node.api.openapi.schema import CREATE_PROBLEMS, CURSOR_QUERY, LIMIT_QUERY
from node.api.responses.replies import AnyReply
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.features.templates.instantiation.bodies import (
    TemplateTrialBody,
    TemplateUpdateBody,
    TemplateUseBody,
)

_PROBLEMS = (*CREATE_PROBLEMS, 404)


@Route(
    "POST /v1/templates/{catalogue}/{name}/try",
    "tryTemplate",
    Permission.START,
    {200: "TemplateTrial", 202: "TemplateTrial"},
    body=TemplateTrialBody,
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="catalogues catalogue",
)
async def try_template(call: Call) -> AnyReply:
    """Run a template on one of its samples; nothing is sent anywhere.

    It is a trial of a workflow that is sent along, and judged as one.
    """
    from node.features.templates.instantiation import operations

    return await operations.run_on_sample(call, await call.read(TemplateTrialBody))


@Route(
    "POST /v1/templates/{catalogue}/{name}/use",
    "useTemplate",
    Permission.WRITE,
    {200: "TemplateUse", 201: "TemplateUse"},
    body=TemplateUseBody,
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def use_template(call: Call) -> AnyReply:
    """Make a workflow from a template, and register it.

    The registration is a call of `registerWorkflow`: where others have to agree, they see that.
    """
    from node.features.templates.instantiation import operations

    return await operations.create_workflow(call, await call.read(TemplateUseBody))


@Route(
    "GET /v1/workflows:from-templates",
    "listMadeWorkflows",
    Permission.WORKFLOWS,
    {200: "MadeWorkflowPage"},
    parameters=(LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def list_made_workflows(call: Call) -> AnyReply:
    """The workflows that are made from templates, and what has become of these.

    `limit` counts all workflows, so a page may have none and a cursor.
    """
    from node.features.templates.instantiation import origins

    return await origins.list_origins(call)


@Route(
    "GET /v1/workflows/{id}/template",
    "getWorkflowTemplate",
    Permission.WORKFLOWS,
    {200: "MadeWorkflow"},
    problems=(400, 404, 422, 503),
    resource="Workflow id",
)
async def get_workflow_template(call: Call) -> AnyReply:
    """The template that a workflow is made from: whether there is a newer one, or it is withdrawn."""
    from node.features.templates.instantiation import origins

    return await origins.show_origin(call)


@Route(
    "POST /v1/workflows/{id}/template/update",
    "updateFromTemplate",
    Permission.WRITE,
    {200: "TemplateUpdate", 201: "TemplateUpdate"},
    body=TemplateUpdateBody,
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def update_from_template(call: Call) -> AnyReply:
    """Merge what a template has changed into a workflow that is made from it, as a new version.

    409 while a conflict is open or a sample fails. The registration is a call of `registerWorkflow`.
    """
    from node.features.templates.instantiation import operations

    return await operations.update_workflow(call, await call.read(TemplateUpdateBody))
