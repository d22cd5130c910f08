"""The Python steps of a workflow with node labels, as the nodes that have these labels declare them. Pure.

The leader's own modules say nothing about such a workflow (workflow/node_labels.py). It is compiled without them, and
checked and given its effects once, when its plan goes into the log: later leaders need neither the code nor the nodes.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.errors import Problem, RequestInvalid
from node.worker.means import Means
from workflow.messages import ControlPlan
from workflow.node_labels import python_name
from workflow.payload import problems_max
from workflow.plan import Plan
from workflow.policy import code_labels, labels_text

_BY_CAUTION: Final = ("pure", "read", "write")


class PythonStep(NamedTuple):
    """It is the last step of its segment, and the only one there that may have an effect."""

    name: str
    path: str
    segment: int
    fields: frozenset[str] | None  # that it gives to its function; None: a template does

    def lacks(self, means: Means) -> list[str]:
        """The fields that it would have to give on such a node."""
        needed = means.fields_required.get(self.name, ())
        return [] if self.fields is None else [name for name in needed if name not in self.fields]


class Node(NamedTuple):
    """A live node that takes steps."""

    labels: Mapping[str, str]
    means: Means


def python_steps(plan: Plan) -> tuple[PythonStep, ...]:
    """Those of a workflow that requires node labels; none of any other."""
    found = []
    for segment in plan.segments if plan.definition.required_labels else ():
        step = plan.steps[segment.steps[-1]].step
        if not segment.package and (name := python_name(step, plan.level)):
            data = step.raw or {}
            given = data.get("args") or {} if plan.level == 2 and step.type == "task" else data
            fields = frozenset(given) if isinstance(given, dict) else None
            found.append(PythonStep(name, f"nodes[{step.index}]", segment.index, fields))
    return tuple(found)


def fitted(control: ControlPlan, steps: Sequence[PythonStep], nodes: Sequence[Node]) -> ControlPlan:
    """With the most cautious effect that a node with its labels declares for each step; `write` where there is no such
    node. Raises RequestInvalid for what these nodes would not load."""
    segments, problems = list(control.segments), list[Problem]()
    for step in steps:
        policy = segments[step.segment].policy
        assert policy is not None
        labels = code_labels(policy.labels)
        there = [node.means for node in nodes if labels.items() <= node.labels.items()]
        declared = [means.step_types[step.name] for means in there if step.name in means.step_types]
        effect = policy.effect or max(declared, key=_BY_CAUTION.index, default="write")
        repeatable = 0 < len(declared) == sum(step.name in means.repeatable for means in there)
        segments[step.segment] = replace(segments[step.segment], effect=effect, repeatable=repeatable)
        problems += _problems(step, labels, there, nodes)
        if policy.hedge and declared and effect == "write":
            text = "the step may write: only what computes or reads may run twice"
            problems.append(Problem(f"{step.path}.policy.hedge", text))
    if problems:
        text = f"{problems[0].path}: {problems[0].message}"
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=problems[:problems_max])
    return replace(control, segments=tuple(segments))


def _problems(
    step: PythonStep, labels: Mapping[str, str], there: Sequence[Means], nodes: Sequence[Node]
) -> Iterator[Problem]:
    wanted = shlex.quote(labels_text(labels)[:200])
    asked = there or [node.means for node in nodes]
    having = [means for means in asked if step.name in means.step_types]
    if not having:
        text = (
            f"no live node with {wanted} has a step type {step.name[:200]!r}; correct the name, or start one "
            f"first, with --labels {wanted} --load MODULE"
        )
        yield Problem(step.path, text)
    elif there and all(map(step.lacks, having)):
        text = f"on nodes with {wanted}, step type {step.name} needs {', '.join(step.lacks(having[0]))}"
        yield Problem(f"{step.path}.data", f"{text} in the step's data")
