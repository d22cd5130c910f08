"""What is asked about a drawing, and what is found out about each of its steps."""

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
"""Why there is no value: a step, or `inputs.NAME` -> what is the matter with it."""


class ComputeBudgetExceeded(BaseException):
    """What `Asked.bounded` raises. No Exception: steps must not take it for their own failure."""


@dataclass(frozen=True, kw_only=True)
class ResolutionContext:
    """Where values come from. `runs`: the first that has one counts; `item`: in each loop, outermost first; `inputs`
    go before the pinned ones, and `bound_inputs` take the place of all; `bounded` stands around all that computes."""

    workflow: EditorWorkflow
    now: Callable[[], datetime]
    runs: Sequence[RecordedRun] = ()
    item: Path = ()
    inputs: Mapping[str, Any] | None = None
    bound_inputs: dict[str, Value] | None = None
    bounded: Callable[[], AbstractContextManager[None]] = nullcontext


class ResolvedValue(NamedTuple):
    """Of one step. `is_reached` None: that depends on a value that lacks. `is_recorded`: a run has given it."""

    value: Value
    is_reached: bool | None
    missing: MissingValues = MappingProxyType({})
    is_recorded: bool = False


class EdgeInput(NamedTuple):
    """One input of a step. `is_result`: of `source`, and neither a loop's item nor an example of a failure."""

    source: str
    value: Value
    is_result: bool = True


class ResolvedInputs(NamedTuple):
    """What the edges bring. With `lacks` the inputs are not all there."""

    feeds: list[EdgeInput]
    is_reached: bool | None
    missing: MissingValues

    @property
    def inputs(self) -> list[Value]:
        """As a step gets them."""
        return [feed.value for feed in self.feeds]
