"""A suggestion is a patch of a definition, with a promise and its evidence. Every kind has this one form."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

HISTORY_DAYS: Final = 14
"""Rules look back so far, and a trial gives up after so long."""

OptimizerMetric = Literal["p95_s", "p99_s", "mean_s", "attempts", "calls", "cpu_s", "memory_gib_s", "failed"]
"""Of executions, and less is better: two quantiles of their duration, and means for each execution."""


class SetField(Struct, frozen=True, array_like=True, tag="set"):
    """`path` is below the step, as ("policy", "timeout_s"); without a step, below the workflow. `value` is JSON, and
    empty takes the field away."""

    step: str
    path: tuple[str, ...]
    value: str


class AddStep(Struct, frozen=True, array_like=True, tag="add_step"):
    """`value` is the step as JSON. It is drawn near the step `beside`."""

    value: str
    beside: str


class DropStep(Struct, frozen=True, array_like=True, tag="drop_step"):
    """Its edges go with it."""

    step: str


class AddEdge(Struct, frozen=True, array_like=True, tag="add_edge"):
    """`port` is of the source; empty for the unnamed one."""

    source: str
    target: str
    port: str = ""


class DropEdge(Struct, frozen=True, array_like=True, tag="drop_edge"):
    """See AddEdge."""

    source: str
    target: str
    port: str = ""


DefinitionEdit = SetField | AddStep | DropStep | AddEdge | DropEdge


class PredictedImprovement(Struct, frozen=True, array_like=True):
    """The measure was `before`, and will be between `low` and `high` in 90 of 100 cases. With a `step` it is that of
    the step's attempts, summed for each execution. `share`: of executions that the change makes a difference to."""

    measure: OptimizerMetric
    step: str
    before: float
    low: float
    high: float
    share: float
    text: str


class Evidence(Struct, frozen=True, array_like=True):
    """`sql` names its workflow, version and period itself: `analytics sql` gives `rows` for it, as JSON. `weight`
    counts the cases that speak for the change: one that was declined comes back when this has doubled."""

    text: str
    sql: str
    columns: tuple[str, ...]
    rows: str
    weight: int


class RuleFinding(Struct, frozen=True, array_like=True):
    """What a rule gives. `kind` and `key` together tell it from others, and stay when its figures or the version
    change. `steps`: those that it touches. `needs_person`: why `auto` leaves it out; empty where it may take it."""

    kind: str
    key: str
    steps: tuple[str, ...]
    title: str
    edits: tuple[DefinitionEdit, ...]
    promise: PredictedImprovement
    evidence: Evidence
    needs_person: str
    assumes: tuple[str, ...] = ()
    could_differ: tuple[str, ...] = ()  # in results
    costs: tuple[str, ...] = ()  # to others: more calls, more memory
    spends_more: bool = False  # a budget that is held speaks against it
