"""The business figures that a workflow names, evaluated from the record of an execution."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from node.coordinator.state.state import Execution
from workflow.messages import ControlPlan


class Facts(NamedTuple):
    """`sealed`: names of those that would have told of a sealed value, and are left out."""

    texts: dict[str, str]
    figures: dict[str, float]
    sealed: tuple[str, ...] = ()


def fact_reader(payload: bytes, plan: ControlPlan) -> Callable[[Execution], Facts] | None:
    """For the executions of one definition; None: it names no facts. Neither raises."""
    return None
