"""The response types of the routes in `api.py`.

The typed dicts contain JSON that a subprocess has encoded, so they are sent without `render`.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from msgspec import Raw, Struct

from node.features.editor.test_runs.sample_runs.cluster_run import SampleVerdict
from node.features.templates.instantiation.messages import MissingRequirement
from node.schema.json_fields import Count, Doc, NullIfEmpty, OmitIfNone, Ref, schema_name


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
    newest: Annotated[
        TemplateEdition | None,
        Doc("The template's current edition in the catalogue; null if it was removed."),
    ]
    withdrawn: Annotated[NullIfEmpty[str], Doc("Why.")]


class MadeWorkflowPage(Struct, frozen=True):
    """One page of the workflows that were created from templates."""

    items: Annotated[list[MadeWorkflow], Doc("The workflows, without their parameter values.")]
    cursor: str | None


class TemplateTrial(SampleVerdict):
    """The verdict of a template's run on the named sample."""

    sample: str


class WorkflowFields(TypedDict):
    """A workflow that was built from a template."""

    id: str
    workflow: Annotated[Any, Doc("The definition that was registered, or would be.")]
    needs: Annotated[
        Any, Doc("The requirements, in the same form as a template's, with the parameter values applied.")
    ]
    lacks: Annotated[list[MissingRequirement], Doc("The requirements that are not met.")]
    unanswered: Annotated[list[str], Doc("Required parameters that have no value.")]


class _Registration(TypedDict):
    registered: Annotated[
        Annotated[Raw, Ref("Workflow")] | None,
        Doc("The registered workflow; null if nothing was registered."),
    ]


class TemplateUse(WorkflowFields, _Registration):
    """The result of creating a workflow from a template."""

    schedule: Annotated[
        Any, Doc("The suggested trigger, in the format of `putSchedule`; null if there is none.")
    ]
    existing_version: Annotated[
        Count | None, Doc("The version of an existing workflow with this id, if any.")
    ]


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
        "version": Annotated[Count, Doc("The workflow's version before the update.")],
        "before": Annotated[Any, Doc("The workflow before the update.")],
        "from": TemplateEdition,
        "to": TemplateEdition,
    },
)


class TemplateUpdate(WorkflowFields, _Registration, _Versions):
    """The result of merging a template's changes into a workflow."""

    is_current: Annotated[bool, Doc("Whether the workflow is already up to date.")]
    template_changes: Annotated[
        list[TemplateChange], Doc("Changes from the original template to the current template.")
    ]
    own_changes: Annotated[list[TemplateChange], Doc("Changes from the original template to the workflow.")]
    conflicts: Annotated[list[MergeConflict], Doc("Merge conflicts. Use their keys in `choices`.")]
    added: Annotated[list[Any], Doc("New parameters.")]
    vanished: Annotated[
        list[str], Doc("Parameters that were removed. Their values count as your own changes.")
    ]
    schedule: Annotated[Any, Doc("The template's suggested trigger if it has changed; otherwise null.")]
    samples: Annotated[
        list[SampleResult],
        Doc("Sample results. Empty while a conflict is unresolved or a parameter has no value."),
    ]
