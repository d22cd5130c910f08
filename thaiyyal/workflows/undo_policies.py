"""Builds the compensation of a call with the policy `undo`, which the engine registers when the write takes effect."""

from __future__ import annotations

import inspect
import json
from collections.abc import Collection, Mapping
from typing import Any, Final

from thaiyyal.step_types import UserStepType

RESULT: Final = "result"


def compensation_data(
    undo: UserStepType, write_id: str, passed: Collection[str], constants: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the data of the `task` step that compensates a call with the arguments `passed`.

    Each parameter gets the call's argument of the same name, and `result` gets its result. Raises `TypeError` for a
    required parameter that gets neither.
    """
    arguments = {}
    for name, parameter in inspect.signature(undo.function).parameters.items():
        if name == RESULT:  # An in-doubt write has no result.
            arguments[name] = f"{{{{ node[{json.dumps(write_id)}] ?? null }}}}"
        elif name in passed:
            arguments[name] = constants.get(name, f"{{{{ item[{json.dumps(name)}] }}}}")
        elif (
            name != "ctx" and parameter.default is parameter.empty and parameter.kind != parameter.VAR_KEYWORD
        ):
            raise TypeError(
                f"the compensation {undo.name} needs {name}, but gets only the arguments of the call, and `{RESULT}`"
            )
    return {"step": undo.name, "args": arguments}
