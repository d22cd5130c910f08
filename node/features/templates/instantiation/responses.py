"""The response types of the routes in `api.py`.

The typed dicts contain JSON that a subprocess has encoded, so they are sent without `render`.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from msgspec import Raw, Struct

from node.features.editor.test_runs.sample_runs.cluster_run import SampleVerdict
from node.features.templates.instantiation.messages import MissingRequirement
from node.json_fields import Count, Doc, NullIfEmpty, OmitIfNone, Ref, schema_name


@schema_name("TemplateEdition")
class TemplateEdition(Struct, frozen=True):
    """One version of a template."""

    version: str
    hash: str


class OriginView(Struct, frozen=True, kw_only=True):
    """The template and parameter values that a workflow was created from."""

    catalogue: str
    name: str
    version: str
    hash: str
    answers: OmitIfNone[object] = None


@schema_name("MadeWorkflow")
class MadeWorkflow(Struct, frozen=True):
    """A workflow's origin, and the current state of its template."""

    id: str
    version: Count
    origin: OriginView
    state: Literal["current", "newer", "withdrawn", "gone"]
    newest: Annotated[TemplateEdition | None, Doc("What the catalogue has; null: it is gone.")]
    withdrawn: Annotated[NullIfEmpty[str], Doc("Why.")]


class MadeWorkflowPage(Struct, frozen=True):
    """One page of the workflows that were created from templates."""

    items: Annotated[list[MadeWorkflow], Doc("Without answers.")]
    cursor: str | None


class TemplateTrial(SampleVerdict):
    """The verdict of a template's run on the named sample."""

    sample: str


class WorkflowFields(TypedDict):
    """A workflow that was built from a template."""

    id: str
    workflow: Annotated[Any, Doc("What is, or would be, registered.")]
    needs: Annotated[Any, Doc("As a template has them, with the answers.")]
    lacks: Annotated[list[MissingRequirement], Doc("The needs that are not met.")]
    unanswered: Annotated[list[str], Doc("Required parameters without an answer.")]


class _Registration(TypedDict):
    registered: Annotated[Annotated[Raw, Ref("Workflow")] | None, Doc("Null: nothing was.")]


class TemplateUse(WorkflowFields, _Registration):
    """The result of creating a workflow from a template."""

    schedule: Annotated[Any, Doc("What starts it, for `putSchedule`; null: nothing is suggested.")]
    existing_version: Annotated[Count | None, Doc("Of a workflow that had this id before.")]


@schema_name("TemplateChange")
class TemplateChange(TypedDict):
    """One difference between two definitions."""

    kind: Literal["added", "removed", "changed"]
    of: Literal["workflow", "step", "edge"]
    name: str
    field: str
    before: NotRequired[Any]
    after: NotRequired[Any]


class MergeConflict(TypedDict):
    """A place that both the user and the template have changed."""

    key: str
    why: str
    mine: NotRequired[Any]
    template: NotRequired[Any]
    chosen: str | None


class SampleResult(TypedDict):
    """The result of one sample on the merged workflow."""

    name: str
    passed: bool
    why: str


_Versions = TypedDict(
    "_Versions",
    {
        "version": Annotated[Count, Doc("Of the workflow, before.")],
        "before": Annotated[Any, Doc("The workflow as it stood.")],
        "from": TemplateEdition,
        "to": TemplateEdition,
    },
)


class TemplateUpdate(WorkflowFields, _Registration, _Versions):
    """The result of merging a template's changes into a workflow."""

    is_current: Annotated[bool, Doc("There is nothing to be done.")]
    template_changes: Annotated[list[TemplateChange], Doc("From the template then to that of now.")]
    own_changes: Annotated[list[TemplateChange], Doc("From the template then to the workflow.")]
    conflicts: Annotated[list[MergeConflict], Doc("`choices` go by their keys.")]
    added: Annotated[list[Any], Doc("New parameters.")]
    vanished: Annotated[list[str], Doc("Parameters that have gone; their answers count as own changes.")]
    schedule: Annotated[Any, Doc("What the template suggests, if that has changed; else null.")]
    samples: Annotated[list[SampleResult], Doc("None while a conflict or a parameter is open.")]
