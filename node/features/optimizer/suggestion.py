"""The common form of all suggestions: a patch of a definition, a predicted improvement, and evidence."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

HISTORY_DAYS: Final = 14
"""The days of history that rules analyze. An experiment also gives up after this many days."""

OptimizerMetric = Literal["p95_s", "p99_s", "mean_s", "attempts", "calls", "cpu_s", "memory_gib_s", "failed"]
"""A metric of executions, where lower is better: a duration quantile, or a mean per execution."""


class SetField(Struct, frozen=True, array_like=True, tag="set"):
    """Sets or removes a field.

    `path`, such as ("policy", "timeout_s"), is relative to the step, or to the workflow if `step` is empty. `value` is
    JSON; an empty string removes the field.
    """

    step: str
    path: tuple[str, ...]
    value: str


class AddStep(Struct, frozen=True, array_like=True, tag="add_step"):
    """Adds the step whose JSON is `value`. On the canvas, it is placed near the step `beside`."""

    value: str
    beside: str


class DropStep(Struct, frozen=True, array_like=True, tag="drop_step"):
    """Removes a step and its edges."""

    step: str


class AddEdge(Struct, frozen=True, array_like=True, tag="add_edge"):
    """Adds an edge. `port` is the source's port, and is empty for the default port."""

    source: str
    target: str
    port: str = ""


class DropEdge(Struct, frozen=True, array_like=True, tag="drop_edge"):
    """Removes an edge. The fields are those of `AddEdge`."""

    source: str
    target: str
    port: str = ""


DefinitionEdit = SetField | AddStep | DropStep | AddEdge | DropEdge


class PredictedImprovement(Struct, frozen=True, array_like=True):
    """Predicts that a metric will go from `before` to between `low` and `high`, with 90% confidence.

    If `step` is set, the metric covers that step's attempts, summed for each execution. `share` is the fraction of
    executions that the change affects. The API calls this a promise.
    """

    measure: OptimizerMetric
    step: str
    before: float
    low: float
    high: float
    share: float
    text: str


class Evidence(Struct, frozen=True, array_like=True):
    """The data that supports a suggestion.

    `sql` includes the workflow, version and period, so `analytics sql` reproduces `rows` (JSON). `weight` counts the
    supporting cases. A declined suggestion returns when its weight has doubled.
    """

    text: str
    sql: str
    columns: tuple[str, ...]
    rows: str
    weight: int


class RuleFinding(Struct, frozen=True, array_like=True):
    """A change that a rule proposes.

    `kind` and `key` identify it, and stay the same when its figures or the version change. `steps` lists the steps that
    it touches. `needs_person` says why auto mode skips it, and is empty if auto mode may apply it.
    """

    kind: str
    key: str
    steps: tuple[str, ...]
    title: str
    edits: tuple[DefinitionEdit, ...]
    promise: PredictedImprovement
    evidence: Evidence
    needs_person: str
    assumes: tuple[str, ...] = ()
    could_differ: tuple[str, ...] = ()  # How results could change.
    costs: tuple[str, ...] = ()  # Side effects, such as more calls or memory.
    spends_more: bool = False  # If set, an exhausted budget blocks the change.
