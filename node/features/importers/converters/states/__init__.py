"""Converts Amazon States Language definitions (AWS Step Functions) to workflows.

Each state becomes a few steps (`chain.py`), and data passes between states as step results. Read `machine.py` first.
`values.py` handles paths, payload templates and JSONata, and `failures.py` handles Retry and Catch.
"""

from __future__ import annotations

from typing import Any, Final

from node.features.importers.converters.builder import ImportBuilder
from node.features.importers.converters.jumps import StateExit
from node.features.importers.converters.report import ImportResult, NotImportable
from node.features.importers.converters.states import fields
from node.features.importers.converters.states.machine import StateMachineConverter, has_variables
from node.features.importers.converters.states.tasks import EXECUTION_S_MAX
from node.features.importers.converters.states.values import START, STARTED

_WHERE: Final = "the state machine"
_KNOWN: Final = frozenset({"StartAt", "States", "Comment", "Version", "QueryLanguage", "TimeoutSeconds"})
_INPUT: Final = 'keys(inputs) == ["$"] ? inputs["$"] : inputs'
"""The state machine's input. Inputs must be an object, so any other value is passed as the single input `$`."""


def recognises(parsed: Any) -> bool:
    return isinstance(parsed, dict) and "StartAt" in parsed and "States" in parsed


def imported(parsed: Any, name: str) -> ImportResult:
    """Convert a state machine definition. Raises `NotImportable` if it is invalid."""
    if not isinstance(parsed, dict):
        raise fields.invalid(_WHERE, "it must be an object with StartAt and States")
    builder = ImportBuilder("states")
    comment = parsed.get("Comment")
    flow = builder.workflow(
        name.removesuffix(".asl"), **({"description": comment} if isinstance(comment, str) else {})
    )
    flow.new_id(STARTED)
    flow.step(START, "expression", {"expression": _INPUT})
    machine = StateMachineConverter(
        flow, fields.is_jsonata(_WHERE, parsed, otherwise=False), has_variables(parsed)
    )
    first = StateExit(START, None, value="{data: input, variables: {}}" if machine.has_variables else "input")
    if "TimeoutSeconds" in parsed:
        seconds = fields.field(_WHERE, parsed, "TimeoutSeconds", int)
        flow.tree["policy"] = {"deadline": f"{min(max(seconds, 1), EXECUTION_S_MAX)}s"}
        flow.report("TimeoutSeconds", "setting", "same")
    try:
        machine.add(_WHERE, parsed, first, "output")
    except RecursionError:
        raise NotImportable(
            "its states or values nest too deeply: move inner states into a state machine of their own"
        ) from None
    if STARTED in flow.steps:
        flow.edge(STARTED, START)
    for key in sorted(parsed.keys() - _KNOWN):
        flow.report(key, "setting", "not_carried_over", "It is not a field of the States Language.")
    return builder.imported
