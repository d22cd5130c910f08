"""Converts intrinsic functions, such as `States.Format(…)`, to native expressions."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from node.features.importers.converters.states.chain import (
    ForeignCode,
    StepChain,
    TemplatedExpression,
    as_array,
    literal,
)
from node.features.importers.converters.states.fields import UnsupportedStatesSyntaxError

DEPTH_MAX: Final = 10
"""The nesting limit for calls, as in Step Functions."""
CALL_CHARS_MAX: Final = 20_000
UUID: Final = (
    '$join($map($split("xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx", ""), function($c) { '
    '$c = "x" ? $substring("0123456789abcdef", $floor($random() * 16), 1) : '
    '$c = "y" ? $substring("89ab", $floor($random() * 4), 1) : $c }))'
)
"""JSONata that generates a UUID, because native expressions have no randomness."""

_REPEATED_CHARS_MAX: Final = 200
_NAME: Final = re.compile(r"\s*States\.(\w+)\(\s*")
_CONSTANT: Final = re.compile(
    r"'(?P<text>(?:[^'\\]|\\.)*)'|(?P<json>-?[0-9]{1,30}(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{1,2})?|true|false|null)",
    re.DOTALL,
)
_PATH: Final = re.compile(r"""\$(?:\[(?:'(?:[^'\\]|\\.)*'|[^'\]\[])*\]|\\.|[^,()\[\\])*""")
_NEXT: Final = re.compile(r"\s*([,)])\s*")

# ArrayContains and ArrayUnique wrap the elements in arrays, in which 1 and "1" are unequal without an error.
_FORMULAS: Final[Mapping[tuple[str, int], str]] = {
    ("StringToJson", 1): "parseJson({0})",
    ("JsonToString", 1): "toJson({0})",
    ("ArrayPartition", 2): "chunk({0}, round({1}))",
    ("ArrayContains", 2): "([{1}] in " + as_array("{0}") + ".map(each => [each]))",
    ("ArrayGetItem", 2): as_array("{0}") + '[{1} >= 0 ? {1} : "a place from 0"]',
    ("ArrayLength", 1): "length" + as_array("{0}"),
    ("ArrayUnique", 1): "unique({0}, each => [each])",
    ("ArrayRange", 3): "range(round({0}), round({1}) + ({2} > 0 ? 1 : -1), round({2}))",
    ("Base64Encode", 1): "base64({0})",
    ("Base64Decode", 1): "text(fromBase64({0}))",
    ("MathAdd", 2): "(round({0}) + round({1}))",
    (
        "StringSplit",
        2,
    ): 'reduce(split({1}, ""), (parts, sign) => flatten(parts.map(part => split(part, sign))), [{0}])'
    '.filter(part => part != "")',
}


class _Argument(NamedTuple):
    """An argument of an intrinsic function. For a string literal, `written` is its source, including escapes."""

    value: str
    written: str | None = None


def convert_intrinsic(chain: StepChain, text: str, read: Callable[[str], str]) -> str:
    """Return the expression for a call. `read` converts a path. Raises `UnsupportedStatesSyntaxError`."""
    if len(text) <= CALL_CHARS_MAX:
        value, at = _call(chain, text, 0, read, 1)
        if at == len(text):
            return value
    raise _syntax_error(text)


def _call(chain: StepChain, text: str, at: int, read: Callable[[str], str], depth: int) -> tuple[str, int]:
    name = _NAME.match(text, at)
    if name is None or depth > DEPTH_MAX:
        raise _syntax_error(text)
    at = name.end()
    arguments = []
    after = _NEXT.match(text, at) if text.startswith(")", at) else None
    while after is None or after[1] == ",":
        if found := _CONSTANT.match(text, at):
            written, at = found["text"], found.end()
            value = (
                f"({found['json']})" if found[0][0] == "-" else found["json"] or literal(_unescaped(written))
            )
        elif found := _PATH.match(text, at):
            value, written, at = read(found[0].rstrip()), None, found.end()
        else:
            (value, at), written = _call(chain, text, at, read, depth + 1), None
        if written is None and len(value) > _REPEATED_CHARS_MAX:
            value = chain.materialize("argument", value)
        arguments.append(_Argument(value, written))
        after = _NEXT.match(text, at)
        if after is None:
            raise _syntax_error(text)
        at = after.end()
    return _function(chain, name[1], arguments), after.end()


def _function(chain: StepChain, name: str, arguments: list[_Argument]) -> str:
    values = [each.value for each in arguments]
    match name, values:
        case "Array", _:
            return "[" + ", ".join(values) + "]"
        case "Format", [_, *rest]:
            return _convert_format(chain, arguments[0], rest)
        case "JsonMerge", [first, second, "false"]:
            return f"merge({first}, {second})"
        case "Hash", [text, '"SHA-256"']:
            return f"sha256({text})"
        case "Hash", _:
            raise UnsupportedStatesSyntaxError(
                "States.Hash is supported only with the literal algorithm 'SHA-256'."
            )
        case "UUID", []:
            return "node." + chain.add("uuid", "jsonata.run", {"expression": ForeignCode(UUID)})
        case "MathRandom", [low, high, *seed] if len(seed) <= 1:
            if seed:
                chain.report_difference("States.MathRandom ignores its seed.")
            data = {"expression": ForeignCode("from + $floor($random() * (to - from))")}
            limits = {
                "from": TemplatedExpression(f"round({low})"),
                "to": TemplatedExpression(f"round({high})"),
            }
            return "node." + chain.add("random", "jsonata.run", {**data, "input": limits})
    if (name, len(values)) not in _FORMULAS:
        raise UnsupportedStatesSyntaxError(f"States.{name[:80]} with these arguments is not supported.")
    return _FORMULAS[name, len(values)].format(*values)


def _convert_format(chain: StepChain, template: _Argument, values: list[str]) -> str:
    if template.written is None:
        chain.report_difference(
            "In a States.Format template that comes from the data, a backslash is not an escape character."
        )
        parts = f'split({template.value}, "{{}}")'
        fitting = f"length({parts}) == {len(values) + 1} ? {parts} : [].as_many_arguments_as_braces"
        template_parts = chain.materialize("template", fitting)
        pieces = [f"{template_parts}[{at}]" for at in range(len(values) + 1)]
    else:
        texts = [""]
        for written in re.findall(r"\\.|\{\}|.", template.written, re.DOTALL):
            if written == "{}":
                texts.append("")
            else:
                texts[-1] += written[-1]
        if len(texts) != len(values) + 1:
            raise UnsupportedStatesSyntaxError(
                "The number of arguments of States.Format does not match the placeholders in its template."
            )
        pieces = [literal(each) for each in texts]
    joined = [
        each for value, piece in zip(values, pieces[1:], strict=True) for each in (f"text({value})", piece)
    ]
    # The operator + would log a warning for parts that look like numbers.
    return "join([" + ", ".join(each for each in (pieces[0], *joined) if each != '""') + "])"


def _unescaped(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text, flags=re.DOTALL)


def _syntax_error(text: str) -> UnsupportedStatesSyntaxError:
    return UnsupportedStatesSyntaxError(
        f"{text[:80]!r} is neither a path nor a call to an intrinsic function."
    )
