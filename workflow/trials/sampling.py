"""The definition that a trial on a sample runs: the workflow's graph, of which only what computes is left.

It is written anew from the loaded steps, and a step is kept only if its type is known to be pure, or a loop. Every
other one becomes one of `sampled.py`. So nothing else that the file says comes into it: no policy but retries, no
connection, no secret, no class, no key of a trial.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from workflow import payload
from workflow.definition import Definition, Problem
from workflow.inputs import bind_inputs
from workflow.level2.grammar import compile_expression
from workflow.level2.templates import expressions_in
from workflow.level2.types import GIVE_WAY, SHAPES
from workflow.node_labels import python_name, stand_ins
from workflow.packages.data import looks_like_template, schema_with_code, with_code_quoted
from workflow.packages.pins import KEY, NO_PACKAGES, Packages, step_names, usable_in, versions_of
from workflow.placing import as_written
from workflow.plan import Plan, compile_plan
from workflow.steps.base import Step, StepType
from workflow.steps.registry import LEVEL1
from workflow.trials.given import ON_SAMPLE, PREFIX, TRIAL
from workflow.trials.sampled import ASKED, PASSING, SAMPLE, SAMPLED
from workflow.trials.samples import Sample, Sampled, check, faults_of_entry, meant
from workflow.values import Value

NO_TYPES: Final[Mapping[str, StepType]] = MappingProxyType({})

LOOPS: Final = frozenset({"for_each", "while_loop"})
_SHAPING: Final = LOOPS | {"retry", "timeout", "try_catch"}
_SHARING: Final = frozenset({"variable", "counter", "accumulator", "context_variable", "context_constant"})
_AT_ONCE: Final = {"initial_delay": "0s", "max_delay": "0s"}


class SampleTrial(NamedTuple):
    """What is to be started. Steps and edges have the ids and the places that they have in the workflow."""

    definition: dict[str, Any]
    inputs: dict[str, Value]


class Loaded(NamedTuple):
    """A workflow with stand-ins for the types that are not installed: those of `absent`."""

    plan: Plan
    absent: frozenset[str]


def loaded(
    tree: Mapping[str, Any], own: Mapping[str, StepType] = NO_TYPES, packages: Packages = NO_PACKAGES
) -> Loaded:
    """`own`: the Python steps that are there. Raises LoadError."""
    tree = {key: value for key, value in tree.items() if key != TRIAL}
    packages, tree[KEY] = usable_in(tree, packages)
    there = {*LEVEL1, *GIVE_WAY, *own, *step_names(packages)}
    absent = {name: each for name, each in stand_ins(tree).items() if name not in there}
    if absent and tree.get("language") == 2:
        tree["nodes"] = [_with_code_unknown(node, absent) for node in tree["nodes"]]
    definition = payload.load(tree, registry={**absent, **LEVEL1, **own}, packages=packages)
    return Loaded(compile_plan(definition), frozenset(absent))


def on_sample(
    tree: Mapping[str, Any],
    sample: Sample,
    own: Mapping[str, StepType] = NO_TYPES,
    packages: Packages = NO_PACKAGES,
) -> SampleTrial:
    """Raises LoadError: for the workflow, for the inputs, and with the code `sample_invalid`."""
    plan, absent = loaded(tree, own, packages)
    workflow = plan.definition
    check(_misfits(plan, sample))
    kept = {step.id for step in workflow.steps if step.id not in sample.results and _computes(workflow, step)}
    pins = {workflow.package_of(step) for step in workflow.steps if step.id in kept} - {""}
    definition: dict[str, Any] = {
        "language": workflow.level,
        **({KEY: versions_of(sorted(pins))} if pins else {}),
        "nodes": [
            _kept(workflow, step) if step.id in kept else _standing_for(workflow, step, absent)
            for step in workflow.steps
        ],
        "edges": [
            {"source": edge.source, "target": edge.target, "sourceHandle": edge.handle}
            for edge in workflow.edges
        ],
        TRIAL: {"step": None, "workflow": tree, ON_SAMPLE: True},
    }
    given = {
        "results": sample.results,
        "now": sample.now,
        "expect": list(sample.expect),
        "expect_error": sample.expect_error,
    }
    inputs = {name: each for name, each in bind_inputs(workflow, sample.inputs).items() if PREFIX not in name}
    return SampleTrial(definition, inputs | {PREFIX + SAMPLE: given})


def loops_around(plan: Plan) -> dict[str, tuple[str, ...]]:
    """For each step, outermost first. An approval is one for the steps behind its port `remind`."""
    bodies: dict[int, tuple[str, ...]] = {0: ()}
    found: dict[str, tuple[str, ...]] = {}
    for segment in plan.segments:  # a body comes behind its loop
        found |= {plan.steps[index].id: bodies[segment.scope] for index in segment.steps}
        if segment.body is not None:
            bodies[segment.body] = (*bodies[segment.scope], plan.steps[segment.steps[0]].id)
    return found


def answered_steps(plan: Plan) -> dict[str, str]:
    """Those for which a sample has to have a result, with their types; "" for one that is not built into level 2."""
    workflow = plan.definition
    own = {step.id for step in workflow.steps if python_name(step, workflow.level)}
    return {
        step.id: step.type if workflow.level == 2 and step.id not in own else ""
        for step in workflow.steps
        if not _computes(workflow, step) and (step.id in own or step.type not in PASSING)
    }


def _misfits(plan: Plan, sample: Sample) -> Iterator[Problem]:
    workflow, loops = plan.definition, loops_around(plan)
    steps = {step.id: step for step in workflow.steps}
    ports: dict[str, set[str | None]] = {}
    for edge in workflow.edges:
        ports.setdefault(edge.source, set()).add(edge.handle)
    for name, entry in sample.results.items():
        if name not in steps:
            hint = meant(name, steps) or "; name one by its `id`"
            yield Problem(f"results.{name[:200]}", f"the workflow has no such step{hint}")
            continue
        step = steps[name]
        kind = "" if python_name(step, workflow.level) else step.type
        if kind in _SHARING or (kind in _SHAPING and workflow.level == 2):
            text = f"a {kind} step always runs, as others depend on how it does; give results of those others"
            yield Problem(f"results.{name}", text)
        else:
            fitted = Sampled(name, kind, step.raw or {}, loops[name], frozenset(ports.get(name, ())))
            yield from faults_of_entry(fitted, entry)


def _computes(workflow: Definition, step: Step) -> bool:
    """By its type. A policy can only say that a Python step does more than that."""
    kind = workflow.type_of(step)
    if kind is None:
        return False
    if not python_name(step, workflow.level):
        return kind.effect == "pure" or (workflow.level == 2 and step.type in LOOPS)
    said = step.policy.effect if step.policy is not None else None
    connects = kind.parameters is not None and kind.parameters.connection
    return kind.effect == "pure" and said in (None, "pure") and not connects


def _kept(workflow: Definition, step: Step) -> dict[str, Any]:
    data: Any = None if step.raw is None else dict(step.raw)
    policy = _retries(step)
    if workflow.level == 2 and step.type == "retry":
        data |= _AT_ONCE
    elif workflow.level == 2 and step.type == "for_each":
        data.pop("subject", None)
    elif getattr(step.data, "secrets", None):
        data = _texts(data, lambda text: _without_secrets(text) if looks_like_template(text) else text)
    if step.policy is not None and python_name(step, workflow.level):  # its module may be on some nodes only
        policy |= {name: getattr(step.policy, name) for name in ("queue", "labels", "timeout_s")}
        policy |= as_written(step.policy.labels)
    return {"id": step.id, "type": step.type, "data": data, "policy": policy or None}


def _standing_for(workflow: Definition, step: Step, absent: frozenset[str]) -> dict[str, Any]:
    own, kind = python_name(step, workflow.level), workflow.type_of(step)
    data: dict[str, Any] = {"type": own or step.type}
    if own or kind is None:
        data |= {"own": True, "absent": kind is None or own in absent}
    if workflow.level == 2:
        fields = {name: value for name, value in (step.raw or {}).items() if name != "label"}
        if own and kind is not None and (schema := schema_with_code(kind, step.type)):
            fields = with_code_quoted(schema, fields)
        elif not own:
            kinds = {field.name: field.kind for field in SHAPES[step.type].fields}
            fields = {
                name: value
                for name, value in fields.items()
                if value is not None and kinds.get(name) not in ("expression", "cases")
            }
        data["fields"] = _texts(fields, _without_secrets)
    elif step.type == "delay":
        data["fields"] = {"duration": (step.data or {}).get("duration") or ""}
    is_asked = step.type == "approval" and not own
    policy = _retries(step) or None
    return {"id": step.id, "type": ASKED if is_asked else SAMPLED, "data": data, "policy": policy}


def _retries(step: Step) -> dict[str, Any]:
    """As its policy has them, without the time between."""
    retry = step.policy.retry if step.policy is not None else None
    if retry is None:
        return {}
    again = {"max_attempts": retry.max_attempts, "non_retryable": list(retry.non_retryable)}
    return {"retry": again | {"initial_interval_s": 0, "max_interval_s": 0}}


def _with_code_unknown(node: Any, absent: Mapping[str, StepType]) -> Any:
    """Nobody knows which fields of such a step are Code; but what looks like a template is none."""
    data = node.get("data") if isinstance(node, dict) else None
    if not isinstance(data, dict):
        return node
    name = data.get("step") if node.get("type") == "task" else node.get("type")
    if type(name) is not str or name not in absent:
        return node

    def quoted(text: str) -> Any:
        return text if looks_like_template(text) else with_code_quoted({"x-code": True}, text)

    return {**node, "data": _texts(data, quoted)}


def _without_secrets(text: str) -> str:
    """A text with templates, in which those that read a secret give three stars."""
    pieces, end = [], 0
    for start, stop in expressions_in(text):
        if compile_expression(text[start:stop].strip()).secrets:
            pieces += [text[end:start], '"***"']
            end = stop
    return "".join([*pieces, text[end:]])


def _texts(data: Any, change: Callable[[str], Any]) -> Any:
    if isinstance(data, dict):
        return {name: _texts(each, change) for name, each in data.items()}
    if isinstance(data, list):
        return [_texts(each, change) for each in data]
    return change(data) if type(data) is str and "{{" in data else data
