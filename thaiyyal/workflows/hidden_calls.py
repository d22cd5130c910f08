"""Finds the forbidden calls that replacing a module's attribute cannot intercept.

Those are the calls of a name imported with `from`, of a default factory, and of `datetime.now`. Only a profile function
sees them all. It makes Python several times slower, so it is used only if the workflow can reach such a name.
"""

from __future__ import annotations

import ast
import random
from collections.abc import Callable
from functools import cache
from types import FrameType
from typing import Any, Final, NamedTuple, NoReturn

from thaiyyal.workflows.asyncio_rules import replacements_in
from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.event_loop import WorkflowLoop
from thaiyyal.workflows.guards import FORBIDDEN, Patch, is_logging, problem_of_call, problem_of_function
from thaiyyal.workflows.reachability import is_context_member, own_namespaces, reachable_nodes

_BY_CODE: Final = {each.__code__: text for each, text in FORBIDDEN.items() if hasattr(each, "__code__")}
_UNSEEDED: Final = "an unseeded random generator would differ when the workflow is replayed; use ctx.random()"
_GENERATOR_INIT: Final = random.Random.__init__.__code__
_MODEL_CONSTRUCTORS: Final = frozenset(
    {"__init__", "model_validate", "model_validate_json", "model_construct"}
)


class ImportedNames(NamedTuple):
    """The replacements in the user's modules, and whether the function can reach a forbidden call."""

    patches: list[Patch]
    needs_watch: bool


@cache
def imported_names(sites: CallSites) -> ImportedNames:
    """Examine the modules of a workflow. Call this outside the guards."""
    # This comes first, because it runs the lazy imports.
    suspicious = [_is_suspicious(*each) for each in reachable_nodes(sites.own, sites.sources)]
    namespaces = own_namespaces(sites.own, sites.sources)
    return ImportedNames(
        [(names, patch) for names in namespaces if (patch := replacements_in(names))], any(suspicious)
    )


def _is_suspicious(node: ast.AST, value: Any) -> bool:
    if isinstance(node, ast.Call):
        return bool(problem_of_call(value, node))
    if isinstance(node, ast.Attribute) and node.attr in ("now", "utcnow", "today") and value is None:
        return not is_context_member(node)  # It may be a local import.
    return bool(problem_of_function(value))


def watcher(
    loop: WorkflowLoop, refuse: Callable[[FrameType, str], NoReturn]
) -> Callable[[FrameType, str, Any], None]:
    """Return a profile function that calls `refuse` with the frame of the user's code that makes a forbidden call."""

    def watch(frame: FrameType, event: str, argument: Any) -> None:
        code = frame.f_code
        if event == "c_call":
            problem, caller = FORBIDDEN.get(argument), frame
        elif event == "call" and (code in _BY_CODE or code is _GENERATOR_INIT):
            problem, caller = _problem_of_frame(frame), frame.f_back or frame
        elif event == "return" and code.co_name in _MODEL_CONSTRUCTORS and _is_pydantic(frame):
            problem, caller = _problem_of_model(frame, argument), frame
        else:
            return
        while problem and caller.f_back is not None and _is_constructor(caller):
            caller = caller.f_back
        if problem and caller.f_code.co_filename in loop.own_files and not is_logging(caller):
            refuse(caller, problem)

    return watch


def _is_pydantic(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith("pydantic.")


def _is_constructor(frame: FrameType) -> bool:
    """Return whether a frame calls default factories for its caller, as the `__init__` of a dataclass does."""
    return frame.f_code.co_filename.startswith("<") or _is_pydantic(frame)


def _problem_of_frame(frame: FrameType) -> str:
    generator = frame.f_locals.get("self")
    if frame.f_code is _GENERATOR_INIT:
        return _UNSEEDED if frame.f_locals["x"] is None else ""
    if isinstance(generator, random.SystemRandom):
        return _UNSEEDED
    # The functions of `random` are the methods of one shared generator.
    return _BY_CODE[frame.f_code] if generator is None or generator is vars(random)["_inst"] else ""


def _problem_of_model(frame: FrameType, result: Any) -> str:
    """Check the factories of a new Pydantic model. Its compiled code calls built-in functions without an event."""
    model = frame.f_locals.get("self", result)
    fields = getattr(type(model), "model_fields", {})
    if not fields or model is frame.f_locals.get("obj"):  # `model_validate` returns an instance unchanged.
        return ""
    given = getattr(model, "__pydantic_fields_set__", fields)  # It is missing if the validation has failed.
    factories = [each.default_factory for name, each in fields.items() if name not in given]
    return next(filter(None, (problem_of_function(getattr(each, "func", each)) for each in factories)), "")
