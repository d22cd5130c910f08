"""The inputs and result types for resolving the step values of a workflow in the editor."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType
from typing import Any, NamedTuple

from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.features.editor.test_runs.planning.recorded_runs import Path, RecordedRun
from node.language.values import Value

MissingValues = Mapping[str, str]
"""Maps a step ID or `inputs.NAME` to the reason why it has no value."""


class ComputeBudgetExceeded(BaseException):
    """Raised by `ResolutionContext.bounded` when a computation exceeds its limit.

    It is not an `Exception`, so that steps do not catch it as their own failure.
    """


@dataclass(frozen=True, kw_only=True)
class ResolutionContext:
    """A workflow and the sources of its step values.

    - `runs`: recorded executions. The first one that has a value wins.
    - `item`: the item index in each loop, outermost first.
    - `inputs`: override the pinned inputs.
    - `bound_inputs`: replace all other inputs.
    - `bounded`: a context manager that wraps every computation.
    """

    workflow: EditorWorkflow
    now: Callable[[], datetime]
    runs: Sequence[RecordedRun] = ()
    item: Path = ()
    inputs: Mapping[str, Any] | None = None
    bound_inputs: dict[str, Value] | None = None
    bounded: Callable[[], AbstractContextManager[None]] = nullcontext


class ResolvedValue(NamedTuple):
    """The value of one step.

    `is_reached` is None if it depends on a missing value. `is_recorded` means that the value comes from an execution.
    """

    value: Value
    is_reached: bool | None
    missing: MissingValues = MappingProxyType({})
    is_recorded: bool = False


class EdgeInput(NamedTuple):
    """One input of a step.

    `is_result` is true if the value is the result of `source`, not a loop item or an example failure.
    """

    source: str
    value: Value
    is_result: bool = True


class ResolvedInputs(NamedTuple):
    """The inputs that a step receives over its edges. They are incomplete if `missing` is not empty."""

    feeds: list[EdgeInput]
    is_reached: bool | None
    missing: MissingValues

    @property
    def inputs(self) -> list[Value]:
        """The input values in the form that a step receives."""
        return [feed.value for feed in self.feeds]
