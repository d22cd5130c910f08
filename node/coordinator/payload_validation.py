"""Finds every problem in a workflow payload, with its location. `validate` shows these, and a start would fail on them.

This covers loader errors (JSON, field types, required fields), planner errors (cycles, duplicate ids, dangling edges),
unknown step types, which would load but fail at run time, and mistakes (node/language/analysis/mistakes.py). Warnings
(node/language/analysis/lint.py) are reported separately and do not make a payload invalid.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Protocol
lazy import difflib

from node.errors import Problem
from node.language.analysis.lint import lint_workflow
from node.language.analysis.mistakes import find_mistakes
from node.language.analysis.version_hints import is_version_2_type, needs_version_2
from node.language.definition import Definition, LoadError
from node.language.loading import loader
from node.language.packages.pins import (
    NO_PACKAGES,
    Packages,
    missing_integration_hint,
    package_step_hint,
    step_names,
)
from node.language.plan import Plan, compile_plan
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES

# A generated payload may have an error in every step, and nobody reads more than this.
problems_max = 200


@dataclass(frozen=True, slots=True)
class CheckReport:
    """The result of validating a payload. `valid` is False if there is any problem."""

    valid: bool
    error: str  # The first problem, worded as in the original Thaiyyal, or "".
    problems: tuple[Problem, ...] = ()
    steps_total: int = 0
    loads: bool = True  # False if the original Thaiyyal's decoder rejects the payload.
    warnings: tuple[Problem, ...] = ()  # Constructs that run but are probably mistakes.
    # Also set if the only problems are mistakes, with which a stored definition still runs.
    plan: Plan | None = field(default=None, compare=False, repr=False)


class PayloadChecker(Protocol):
    """The signature of `check_payload` once it is bound to a node's step types."""

    def __call__(
        self,
        raw: bytes,
        /,
        *,
        elsewhere: Mapping[str, StepType] | None = None,
        packages: Packages = NO_PACKAGES,
    ) -> CheckReport: ...


def check_payload(
    raw: bytes | str,
    user_types: Mapping[str, StepType] | None = None,
    *,
    elsewhere: Mapping[str, StepType] | None = None,
    packages: Packages = NO_PACKAGES,
) -> CheckReport:
    """Validate a payload against the built-in step types, `user_types` and `packages`. Bad content never raises.

    `elsewhere` holds placeholders for step types that only other nodes have. If it is given, the caller must check the
    Python steps of a workflow that requires node labels.
    """
    registry = {**(elsewhere or {}), **V1_STEP_TYPES, **(user_types or {})}
    try:
        definition = loader.load(raw, registry=registry, for_others=elsewhere is not None, packages=packages)
    except LoadError as error:
        return CheckReport(False, error.text, _problems(error), loads=False)
    problems: list[Problem] = []
    plan = None
    warnings: tuple[Problem, ...] = ()
    try:
        plan = compile_plan(definition)
        warnings = tuple(Problem(found.path, found.message, "warning") for found in lint_workflow(plan))
    except LoadError as error:
        problems += _problems(error)
    if definition.language_version == 1:  # Language version 2 rejects unknown types while loading.
        problems += _unknown_types(definition, {*registry, *step_names(packages)})
    if problems or plan is None:
        plan = None
        problems += [Problem(each.path, each.message) for each in definition.classification.problems]
    else:
        problems += [Problem(each.path, each.message) for each in find_mistakes(plan)]
    problems = problems[:problems_max]
    steps_total = len(definition.steps)
    if not steps_total and (text := _not_a_workflow_message(raw)):
        warnings += (Problem("", text, "warning"),)
        if problems and plan is not None and plan.language_version == 1:
            problems = [Problem("", text)]  # Advice about `language` would not help.
    if problems:
        # Without `language`, a quirk of version 1 is a problem, and need not be repeated as a warning.
        warnings = tuple(one for one in warnings if not any(one.message in each.message for each in problems))
        return CheckReport(
            False, problems[0].message, tuple(problems), steps_total, warnings=warnings, plan=plan
        )
    return CheckReport(True, "", (), steps_total, warnings=warnings, plan=plan)


def _not_a_workflow_message(raw: bytes | str) -> str:
    """Describe an object without `nodes`, or return "". It loads, as in the original Thaiyyal, but runs nothing."""
    try:
        document = json.loads(raw)
    except ValueError, RecursionError:  # The original's parser accepts more than Python's.
        return ""
    if not isinstance(document, dict) or "nodes" in document:
        return ""
    if document and all(isinstance(each, dict) and "base_url" in each for each in document.values()):
        return "this is not a workflow, but a file of named HTTP clients for `thaiyyal-node start --http-clients FILE`"
    return "it has no `nodes`, so nothing runs: is it a workflow?"


def _problems(error: LoadError) -> tuple[Problem, ...]:
    return tuple(Problem(found.path, found.message, error.code) for found in error.problems)


def _unknown_types(definition: Definition, names: Collection[str]) -> list[Problem]:
    found = []
    for position, step in enumerate(definition.steps):
        if step.type in definition.step_types or step.type in names:
            continue
        similar = difflib.get_close_matches(step.type, names, n=1)
        hint = missing_integration_hint(step.type, names) or (
            f"; did you mean {similar[0]!r}?"
            if similar
            else f"{package_step_hint(step.type)}; is its module loaded (--load)?"
        )
        message = f"there is no step type {step.type!r}{hint}" if step.type else "the step has no type"
        if is_version_2_type(step.type):
            message = needs_version_2(f"the step type {step.type!r}")
        found.append(Problem(f"nodes[{position}].type", message, "unknown_step_type"))
    return found
