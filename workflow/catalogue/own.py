"""What is told of a step type in Python: its docstring, and a form made of its parameters.

The form is help for who fills it in. Nothing is checked or converted by it: the function gets what the workflow gives.
"""

from __future__ import annotations

import builtins
import functools
import inspect
import re
import sys
from collections.abc import Mapping
from typing import Any, Final

from thaiyyal.contract.docstrings import Docstring, read_docstring
from thaiyyal.contract.hints import MISSING, Json, Reader, default_of
from thaiyyal.step_types import UserStepType

GROUP: Final = "Your own"

_OUTSIDE: Final = {
    "pure": "Nothing, says its author: it only computes.",
    "read": "It only reads, says its author.",
    "write": "It may change something there.",
}
_TYPES_BY_WORD: Final = {
    **dict.fromkeys(("str", "string"), "string"),
    **dict.fromkeys(("int", "integer"), "integer"),
    **dict.fromkeys(("float", "number"), "number"),
    **dict.fromkeys(("bool", "boolean"), "boolean"),
    **dict.fromkeys(("list", "tuple"), "array"),
    "dict": "object",
}
_ONE_TYPE: Final = re.compile(r"`*(\w+)`*(?:, *(?:optional|default).*)?$")
_SOME_TEXTS: Final = re.compile(r"""\{((?: *(?:'[^']*'|"[^"]*"),?)+) *\}(?:, *(?:optional|default).*)?$""")


def described_own(declared: UserStepType) -> dict[str, Any]:
    """Its entry in `GET /v1/step-types`. Never raises: of what cannot be read there are plain fields."""
    try:
        function = _written(declared.function)
        docstring = read_docstring(inspect.getdoc(function) or "")
        fields = _fields(declared, function, docstring)
    except (Exception, SystemExit):
        docstring = Docstring()
        fields = {name: {} for name in (declared.input_field, *declared.fields_named) if name}
    if declared.input_field:
        fields[declared.input_field]["x-input"] = True
    takes_others = declared.takes_fields or declared.takes_context
    return {
        "name": declared.name,
        "effect": declared.effect,
        "levels": [1, 2],
        "user": True,
        "group": GROUP,
        "rank": -1,
        "words": ["python"],
        "does": docstring.summary or "A function in Python, which has no docstring.",
        "outside": _OUTSIDE[declared.effect],
        "ports": [],
        "begins": {},
        "example": {name: field["default"] for name, field in fields.items() if "default" in field},
        "returns": docstring.returns,
        "schema": {
            "type": "object",
            "properties": fields,
            "required": list(declared.fields_required),
            "x-open": takes_others,
        },
    }


def _written(function: Any) -> Any:
    """The function whose source has the parameters: behind decorators, partials and callable objects."""
    function = inspect.unwrap(function)
    if isinstance(function, functools.partial):
        return _written(function.func)
    call = type(function).__call__
    return call if inspect.isfunction(call) and call.__doc__ and not inspect.isclass(function) else function


def _fields(declared: UserStepType, function: Any, docstring: Docstring) -> dict[str, Json]:
    module = sys.modules.get(getattr(function, "__module__", ""), builtins)
    names = getattr(function, "__globals__", vars(module))
    return {
        name: _field(parameter, function, names, docstring)
        for name, parameter in inspect.signature(declared.function).parameters.items()
        if name == declared.input_field or name in declared.fields_named
    }


def _field(
    parameter: inspect.Parameter, function: Any, names: Mapping[str, Any], docstring: Docstring
) -> Json:
    name, default = parameter.name, parameter.default
    if parameter.annotation is not MISSING:
        schema = Reader(names).schema(parameter.annotation)
    elif name in docstring.types:
        schema = _documented(docstring.types[name])
    else:  # a default of 1 does not say that 1.5 is wrong
        kind = "number" if type(default) is int else _TYPES_BY_WORD.get(type(default).__name__)
        schema = {"type": kind} if kind else {}
    said = {"description": docstring.texts[name]} if docstring.texts.get(name) else {}
    return said | schema | default_of(name, default, function)


def _documented(kind: str) -> Json:
    """Of a type as docstrings write it: `int, optional`, or `{'left', 'right'}`."""
    if match := _SOME_TEXTS.match(kind):
        return {
            "type": "string",
            "x-choices": [text[1:-1] for text in re.findall(r"""'[^']*'|"[^"]*\"""", match[1])],
        }
    match = _ONE_TYPE.match(kind)
    return {"type": _TYPES_BY_WORD[match[1]]} if match and match[1] in _TYPES_BY_WORD else {}
