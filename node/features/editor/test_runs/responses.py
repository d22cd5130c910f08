"""The response types of previews and test runs. The subprocess encodes previews without `render`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, TypedDict

from msgspec import Struct, field

from node.schema.json_fields import Count, Doc, schema_name


@schema_name("Sight")
class ScopeResponse(Struct, frozen=True, kw_only=True):
    """The variables that the expressions of a step can read."""

    names: Annotated[dict[str, Any], Doc("The names available to expressions, for those that have a value.")]
    sources: Annotated[Sequence[str], Doc("The steps whose results are this step's inputs.")] = field(
        name="from"
    )
    missing: Annotated[Sequence[str], Doc("Upstream steps that have no value.")]
    cut: Annotated[bool, Doc("Whether long values were truncated.")]


class EvaluationError(TypedDict):
    """The reason why an expression has no value."""

    message: str
    position: Annotated[Count | None, Doc("Position in the text, in code points, starting at 0.")]
    missing: Annotated[
        bool, Doc("Whether the error is due to a missing value, in which case the expression may be correct.")
    ]


@schema_name("Evaluation")
class EvaluationResponse(TypedDict, total=False):
    """The value of an expression or template, or its error."""

    value: Any
    cut: Annotated[bool, Doc("Whether long values were truncated.")]
    error: EvaluationError


@schema_name("Trial")
class EditorRunView(Struct, frozen=True, kw_only=True):
    """The results of a test run, in terms of the user's workflow."""

    id: str
    step: Annotated[str | None, Doc("The step under test; null for the whole workflow.")]
    status: str
    results: Annotated[dict[str, Any], Doc("Results of the step and of any other steps that ran.")]
    given: Annotated[list[str], Doc("Steps that returned a pinned or known value instead of running.")]
    error: Annotated[dict[str, Any] | None, Doc("The error, in the same format as an execution's error.")]
    took: Annotated[dict[str, float], Doc("Duration of each step, in milliseconds.")]
