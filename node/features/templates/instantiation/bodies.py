"""The request bodies of the routes in `api.py`."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from node.api.requests.bodies import ReasonText, WorkflowId

_Answers = Annotated[
    dict[str, Any], Meta(max_length=100, description="Parameter values, keyed by parameter name.")
]
_Hash = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")]
_Version = Annotated[int, Meta(ge=0, le=1 << 53)]


class TemplateTrialBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/templates/{catalogue}/{name}/try`.

    `sample` defaults to the first sample. Parameters without an answer use the template's values. If `asks_others` is
    false, a test run that would need approval fails with 403.
    """

    sample: Annotated[str, Meta(max_length=64)] | None = None
    answers: _Answers = {}
    wait_s: Annotated[float, Meta(ge=0, le=60)] = 30.0
    asks_others: bool = True


class TemplateUseBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/templates/{catalogue}/{name}/use`.

    - `id`: the workflow ID. Defaults to the template's name.
    - `if_version`: the version to replace, or 0 to only create a new workflow.
    - `hash`: proceed only if the template still has this hash.
    - `despite_lacks`: proceed even if a requirement is missing, which otherwise gives 409.
    - `dry_run`: register nothing, and report what is missing.
    """

    id: WorkflowId | None = None
    answers: _Answers = {}
    dry_run: bool = False
    if_version: _Version = 0
    hash: _Hash | None = None
    despite_lacks: bool = False
    hold: bool = False
    reason: ReasonText = ""


class TemplateInstallBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/templates/{catalogue}/{name}/install`.

    - `hash`: the hash of the template that you reviewed.
    - `package`: a package that the template needs. If omitted, the template's own Python files are installed.
    """

    hash: _Hash
    package: Annotated[str, Meta(min_length=1, max_length=200)] | None = None


class TemplateUpdateBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/workflows/{id}/template/update`.

    - `answers`: override the answers that are stored in the workflow.
    - `choices`: the side to take for each conflict key, with `*` for all others.
    - `results`: mock results for steps that you added, used in every sample.
    - `if_version`, `hash`: proceed only if the workflow and template are unchanged since a `dry_run`.
    - `force`: proceed even if the update breaks callers.
    """

    answers: _Answers = {}
    choices: Annotated[dict[str, Literal["mine", "template"]], Meta(max_length=10_000)] = {}
    results: dict[str, Any] = {}
    dry_run: bool = False
    if_version: _Version | None = None
    hash: _Hash | None = None
    despite_lacks: bool = False
    despite_samples: bool = False
    force: bool = False
    hold: bool = False
    reason: ReasonText = ""
