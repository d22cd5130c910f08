"""Refuses a workflow at deployment if an annotation shows that one of its values cannot be stored."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from thaiyyal import step_types
from thaiyyal.contract.conversion import hints_of, problem_of
from thaiyyal.contract.conversion.shapes import is_field
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.workflows.call_sites import COMPENSATION, CallSites
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.errors import WorkflowInvalid


def check_annotations(declared: DeclaredWorkflow, sites: CallSites) -> None:
    """Raise `WorkflowInvalid` for an input or a result of the workflow, or an argument or a result of its steps."""
    _, *inputs = signature_of(declared.function).parameters
    _check(f"workflow {declared.name}", declared.function, [*inputs, "return"], is_sent=False)
    # The policy `undo` gives a compensation the values of its write, which can be defaults that are never stored.
    called = {site.target for site in sites.all if site.method != COMPENSATION}
    for name in dict.fromkeys(site.target for site in sites.all):
        if (step := step_types.registered().get(name)) is not None:
            # A parameter with a default is checked by each call that fills it.
            parameters = signature_of(step.function).parameters.values()
            required = [each.name for each in parameters if each.default is each.empty]
            names = [each for each in required if name in called and each not in ("ctx", "connection")]
            _check(f"step {name}", step.function, [*names, "return"], is_sent=True)


def _check(what: str, function: Callable[..., Any], names: list[str], *, is_sent: bool) -> None:
    problems = [
        f"{name}: Field(…) cannot be the default of a parameter; write `{name}: Annotated[TYPE, Field(…)] = DEFAULT`"
        for name, each in signature_of(function).parameters.items()
        if is_field(each.default)
    ]
    problems += [
        problem_of(hints_of(function)[name], "result" if name == "return" else name, is_sent=is_sent)
        for name in names
    ]
    if problem := next(filter(None, problems), ""):
        code = getattr(inspect.unwrap(function), "__code__", _check.__code__)
        raise WorkflowInvalid(f"{what}: {problem}", code.co_filename, code.co_firstlineno)
