"""What the routes of `api.py` take."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from node.api.requests.bodies import ReasonText, WorkflowId

_Answers = Annotated[dict[str, Any], Meta(max_length=100, description="By the names of parameters.")]
_Hash = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")]
_Version = Annotated[int, Meta(ge=0, le=1 << 53)]


class TemplateTrialBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/templates/{catalogue}/{name}/try`: without `sample`, the first. What has no answer keeps the value that
    the template has. `asks_others` false: 403 where others would have to agree to the trial."""

    sample: Annotated[str, Meta(max_length=64)] | None = None
    answers: _Answers = {}
    wait_s: Annotated[float, Meta(ge=0, le=60)] = 30.0
    asks_others: bool = True


class TemplateUseBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/templates/{catalogue}/{name}/use`: without `id`, the template's name. `if_version` 0: only a new
    workflow; else in the place of that version. `hash`: only while the template has it. 409 while a need is not met,
    unless `despite_lacks`. `dry_run`: nothing is registered, and what is open is told."""

    id: WorkflowId | None = None
    answers: _Answers = {}
    dry_run: bool = False
    if_version: _Version = 0
    hash: _Hash | None = None
    despite_lacks: bool = False
    hold: bool = False
    reason: ReasonText = ""


class TemplateUpdateBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/workflows/{id}/template/update`: `answers` go before those that the workflow remembers. `choices`: by
    the keys of conflicts, `*` for all others. `results`: what steps of one's own give in every sample. `if_version`,
    `hash`: only while workflow and template are what a `dry_run` has shown. `force`: also where it breaks callers."""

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
