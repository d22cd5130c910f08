"""The response types of previews and test runs. The subprocess encodes previews without `render`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, TypedDict

from msgspec import Struct, field

from node.json_fields import Count, Doc, schema_name


@schema_name("Sight")
class ScopeResponse(Struct, frozen=True, kw_only=True):
    """The variables that the expressions of a step can read."""

    names: Annotated[dict[str, Any], Doc("Those of expressions that have a value.")]
    sources: Annotated[Sequence[str], Doc("The steps whose results are the inputs.")] = field(name="from")
    missing: Annotated[Sequence[str], Doc("Steps before it that have no value.")]
    cut: Annotated[bool, Doc("Parts of long values are left out.")]


class EvaluationError(TypedDict):
    """The reason why an expression has no value."""

    message: str
    position: Annotated[Count | None, Doc("In the text, in code points from 0.")]
    missing: Annotated[bool, Doc("A value is lacking; the text may be right.")]


@schema_name("Evaluation")
class EvaluationResponse(TypedDict, total=False):
    """The value of an expression or template, or its error."""

    value: Any
    cut: Annotated[bool, Doc("Parts of long values are left out.")]
    error: EvaluationError


@schema_name("Trial")
class EditorRunView(Struct, frozen=True, kw_only=True):
    """The results of a test run, in terms of the user's workflow."""

    id: str
    step: Annotated[str | None, Doc("Null: the whole workflow.")]
    status: str
    results: Annotated[dict[str, Any], Doc("Of the step, and of others that ran.")]
    given: Annotated[list[str], Doc("Steps that gave a pinned or known value, and did not run.")]
    error: Annotated[dict[str, Any] | None, Doc("As that of an execution.")]
    took: Annotated[dict[str, float], Doc("Milliseconds, by step.")]
