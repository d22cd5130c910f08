"""Checks that the compensation in a policy `undo` fits its write, and builds the compensation's step.

thaiyyal/contract/compensations.py restores the arguments when that step runs.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Collection, Mapping
from decimal import Decimal
from typing import Any, Final, Literal, Union, get_args

from thaiyyal import step_types
from thaiyyal.contract.compensations import (
    CALL,
    DEFAULTS,
    RESULT,
    annotation_of,
    as_annotated,
    parameters_of,
    required_by,
    used_values,
)
from thaiyyal.contract.conversion import ConversionError, dump, load
from thaiyyal.contract.conversion.shapes import ARRAYS, MAPPINGS, Shape, shape_of
from thaiyyal.step_types import StepFailed, UserStepType
from thaiyyal.workflows.call_sites import CallSite, fixed_fields
from thaiyyal.workflows.guards import unguarded
from thaiyyal.workflows.values.stored import stored_copy

_CREDENTIAL_NAME: Final = re.compile(
    r"secret|passw|passphrase|credential|apikey|(?:^|_)(?:key|token|auth|authorization|pwd|pass|dsn)s?(?:_|$)",
    re.IGNORECASE,
)
_URL_WITH_PASSWORD: Final = re.compile(r"://[^/\s:@]*:[^/\s@]+@")
_CREDENTIAL_CHARS_MIN: Final = 8  # A shorter value in the environment can be part of any default.


def steps_of(site: CallSite) -> tuple[UserStepType | None, UserStepType]:
    """Return the write of a site with the policy `undo`, if it is a Python step, and its compensation."""
    return step_types.registered().get(site.target), step_types.registered()[site.policy["undo"]]


def write_data(site: CallSite) -> dict[str, Any]:
    """Return the data of the step that a site with the policy `undo` calls."""
    has_defaults = site.fields is not None and steps_of(site)[0] is not None
    return site.data | {DEFAULTS: _argument(DEFAULTS)} if has_defaults else site.data


def compensation_data(site: CallSite) -> dict[str, Any]:
    """Return the data of the `task` step that compensates the calls of a site."""
    write, undo = steps_of(site)
    own, listed = parameters_of(undo), {} if site.fields is None else write_data(site)
    taken = {name: each for name, each in listed.items() if undo.takes_fields or name in (*own, DEFAULTS)}
    passable = (
        listed if site.fields is not None else own if write and write.takes_fields else parameters_of(write)
    )
    literal = sorted(fixed_fields(undo).intersection(passable))
    # The engine validates these fields. A template in a literal field is refused, because data could inject code.
    data = {
        name: taken.pop(name) if name in literal and name in taken else _argument(name)
        for name in dict.fromkeys([*required_by(undo), *literal])
    }
    if RESULT in own:  # An in-doubt write has no result.
        data[RESULT] = f"{{{{ node[{json.dumps(site.id)}] ?? null }}}}"
    arguments = "{{ item }}" if site.fields is None else taken
    return {
        "step": undo.name,
        "args": data | {CALL: {"step": site.target, "arguments": arguments, "literal": literal}},
    }


def _argument(name: str) -> str:
    return f"{{{{ item[{json.dumps(name)}] ?? null }}}}"


def problem_of_signatures(site: CallSite) -> str:
    """Return why the compensation of a site can never take the values of its write, or ""."""
    write, undo = steps_of(site)
    defaults = [name for name, each in parameters_of(write).items() if each.default is not each.empty]
    names = {*(parameters_of(write) if site.fields is None else site.fields), *defaults}
    takes_any = site.fields is None and write is not None and write.takes_fields
    if not takes_any and (problem := _missing(undo, site, names)):
        return problem
    for name in sorted(names | parameters_of(undo).keys() & {RESULT}):
        is_result = name == RESULT and name in parameters_of(undo)
        given, wanted = (
            shape_of(annotation_of(write, "return" if is_result else name)),
            shape_of(annotation_of(undo, name)),
        )
        if name != "connection" and not _may_fit(given, wanted):
            return (
                f"the compensation {undo.name} cannot take the {name} of {site.target} unchanged, "
                "because their annotations differ; give both the same one"
            )
    return ""


def _missing(undo: UserStepType, site: CallSite, names: Collection[str]) -> str:
    name = next((each for each in required_by(undo) if each not in names), "")
    return name and (
        f"the compensation {undo.name} needs {name}, but gets only the arguments of {site.target}, and `{RESULT}`; "
        f"pass {name} to the write, or use ctx.undo()"
    )


def _may_fit(given: Shape, wanted: Shape, depth: int = 0) -> bool:
    """Return False if no value of one annotation, other than None, can be a value of the other."""
    if Any in (given.kind, wanted.kind) or depth > 8:
        return True
    if given.kind is Union:
        return any(_may_fit(each, wanted, depth) for each in given.parts if each.kind is not type(None))
    if wanted.kind is Union:
        return any(_may_fit(given, each, depth) for each in wanted.parts)
    firsts, seconds = _classes(given), _classes(wanted)
    if int in firsts and {float, Decimal} & seconds:
        return True
    with contextlib.suppress(TypeError):  # A protocol cannot be compared.
        if not any(issubclass(a, b) or issubclass(b, a) for a in firsts for b in seconds):
            return False
    is_comparable = len(given.parts) == len(wanted.parts) and given.is_fixed_tuple == wanted.is_fixed_tuple
    return not is_comparable or all(
        _may_fit(*pair, depth + 1) for pair in zip(given.parts, wanted.parts, strict=True)
    )


def _classes(shape: Shape) -> set[Any]:
    if shape.kind is Literal:
        return set(map(type, get_args(shape.hint)))
    return {dict if shape.is_typed_dict else (ARRAYS | MAPPINGS).get(shape.kind, shape.kind)}


def prepare_compensation(site: CallSite, arguments: dict[str, Any]) -> None:
    """Raise `StepFailed` if the compensation of a `ctx.undo`, or of a write, could not take these stored arguments.

    The defaults of a write that its compensation takes are added to `arguments`. They can come from the environment,
    which may have changed when the compensation runs.
    """
    if site.compensation is None:
        parameters = parameters_of(step_types.registered().get(site.target))
        for name in (
            name for name, each in parameters.items() if each.default is each.empty and name not in arguments
        ):
            text = f"the compensation {site.target} needs {name}; pass it to ctx.undo()"
            raise StepFailed(text, code="invalid_data", retryable=False)
        return
    write, undo = steps_of(site)
    with unguarded():
        values = used_values(write, undo, arguments)
        problem = _missing(undo, site, {*values, *(arguments.keys() & {"connection"})})
        for name, value in values.items():
            try:
                if "{{" not in str(site.constants.get(name, "")) or type(value) is not str:
                    as_annotated(value, write, undo, name)
            except ConversionError as error:
                problem = (
                    problem or f"the compensation {undo.name} cannot take a value of {site.target}: {error}"
                )
        if problem:
            raise StepFailed(problem, code="invalid_data", retryable=False)
        if defaults := _storable(
            write, {name: each for name, each in values.items() if name not in arguments}
        ):
            arguments[DEFAULTS] = defaults


def _storable(write: UserStepType | None, defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored form of the defaults that have one. The others are read from the signature when needed."""
    found = {}
    for name, value in defaults.items():
        with contextlib.suppress(ConversionError, StepFailed):
            hint = annotation_of(write, name)
            data = stored_copy(dump(value, hint, name), name)
            if load(data, hint) == value and not _may_be_credential(name, data):
                found[name] = data
    return found


def _may_be_credential(name: str, data: Any) -> bool:
    if data is None or type(data) in (bool, int, float):
        return False
    text = str(data)
    return bool(_CREDENTIAL_NAME.search(name) or _URL_WITH_PASSWORD.search(text)) or any(
        len(value) >= _CREDENTIAL_CHARS_MIN and value in text and _CREDENTIAL_NAME.search(variable)
        for variable, value in os.environ.items()
    )
