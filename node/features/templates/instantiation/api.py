"""The routes that test, use and update from templates. `operations.py` does the work and is imported lazily."""

from __future__ import annotations

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.replies import AnyReply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.templates.instantiation.bodies import (
    TemplateInstallBody,
    TemplateTrialBody,
    TemplateUpdateBody,
    TemplateUseBody,
)
from node.features.templates.instantiation.responses import (
    MadeWorkflow,
    MadeWorkflowPage,
    TemplateTrial,
    TemplateUpdate,
    TemplateUse,
)

_PROBLEMS = (*CREATE_PROBLEMS, 404)


@Route(
    "POST /v1/templates/{catalogue}/{name}/try",
    "tryTemplate",
    Permission.START,
    {200: TemplateTrial, 202: TemplateTrial},
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="catalogues catalogue",
)
async def try_template(call: Call, body: TemplateTrialBody) -> AnyReply:
    """Start a test run of a template on its sample data, without sending anything.

    This is a test run of an inline workflow, and is authorized as one.
    """
    from node.features.templates.instantiation import operations

    return await operations.run_on_sample(call, body)


@Route(
    "POST /v1/templates/{catalogue}/{name}/use",
    "useTemplate",
    Permission.WRITE,
    {200: TemplateUse, 201: TemplateUse},
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def use_template(call: Call, body: TemplateUseBody) -> AnyReply:
    """Create a workflow from a template and register it.

    The workflow is registered through `registerWorkflow`. If that needs approval, the approvers see that call.
    """
    from node.features.templates.instantiation import operations

    return await operations.create_workflow(call, body)


@Route(
    "POST /v1/templates/{catalogue}/{name}/install",
    "installTemplateCode",
    Permission.CLUSTER_ADMIN,
    scope="tenant",
    problems=_PROBLEMS,
    row="catalogues catalogue",
    is_node_local=True,
)
async def install_template_code(call: Call, body: TemplateInstallBody) -> None:
    """Install a template's Python steps, or a package from its catalogue, on every node.

    Bundled integrations never come from a catalogue. Use `installIntegration` for them.
    """
    from node.features.templates.instantiation import operations

    await operations.install_code(call, body)


@Route(
    "GET /v1/workflows:from-templates",
    "listMadeWorkflows",
    Permission.WORKFLOWS,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def list_made_workflows(call: Call, *, limit: Limit = 100, cursor: Cursor = None) -> MadeWorkflowPage:
    """List the workflows that were created from templates, with the current state of each template.

    `limit` counts all workflows, so a page may be empty and still have a cursor.
    """
    from node.features.templates.instantiation import origins

    return await origins.list_origins(call, limit, cursor)


@Route(
    "GET /v1/workflows/{id}/template",
    "getWorkflowTemplate",
    Permission.WORKFLOWS,
    problems=(400, 404, 422, 503),
    resource="Workflow id",
)
async def get_workflow_template(call: Call) -> MadeWorkflow:
    """Get the template that a workflow was created from, and whether it was updated or withdrawn."""
    from node.features.templates.instantiation import origins

    return await origins.show_origin(call)


@Route(
    "POST /v1/workflows/{id}/template/update",
    "updateFromTemplate",
    Permission.WRITE,
    {200: TemplateUpdate, 201: TemplateUpdate},
    body_optional=True,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def update_from_template(call: Call, body: TemplateUpdateBody) -> AnyReply:
    """Merge a template's changes into a workflow that was created from it, as a new version.

    Returns 409 if a conflict is unresolved or a sample fails. The version is registered through `registerWorkflow`.
    """
    from node.features.templates.instantiation import operations

    return await operations.update_workflow(call, body)
