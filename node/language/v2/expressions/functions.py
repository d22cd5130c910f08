"""The built-in expression functions of language version 2, documented in docs/reference/language/functions.md.

A function receives its evaluated arguments in order. A lambda (`x => …`) arrives as a Python callable, at a position
listed in `lambda_positions`. An invalid argument raises an `ExpressionError` that names the function.

Replicas of any release also evaluate policy keys while they apply the Raft log (ADR 0011). A function may therefore
differ from release 0.1.0 only while `emulate_release_0_1` is not set, and `newer_from` records the calls that 0.1.0
rejects. Any further change needs its own feature level.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from decimal import ROUND_HALF_UP, Context, Decimal
from difflib import get_close_matches
from functools import partial
from itertools import count as count_from
from itertools import islice
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

from node.language.spelling import likely_spelling
from node.language.steps.json_text import decode_as_0_23, decode_whole
from node.language.v2.expressions import bytes_functions, dates, operators
from node.language.v2.expressions.date_patterns import pattern_problem
from node.language.v2.expressions.escaping import SYNTAXES
from node.language.v2.expressions.numeric_strings import (
    CHECKED_FUNCTIONS,
    ORDERING_FUNCTIONS,
    SET_COLUMN_TYPE,
    check_distinct,
    is_formatted_number,
)
from node.language.v2.expressions.operators import kind_name, number
from node.language.v2.expressions.ordering import has_native_order, sorted_by
from node.language.v2.expressions.scope import (
    LIST_LENGTH_MAX,
    TEXT_LENGTH_MAX,
    Closure,
    ExpressionError,
    ExpressionScope,
    LambdaFunction,
    MissingValue,
    emulate_release_0_1,
    parses_json_as_0_23,
    reject_mistake,
)
from node.language.v2.expressions.time_zones import zone_of
from node.language.v2.steps.approval_decisions import signal_chars_max
from node.language.v2.value_previews import describe_element
from node.language.values import (
    INTEGER_DIGITS_MAX,
    Bytes,
    Value,
    normalize_integer,
    parse_big_integer,
    with_floats,
)


class FunctionSpec(NamedTuple):
    """The signature and implementation of one expression function.

    - `arguments_max` is None if there is no limit.
    - `lambda_positions` lists the arguments that are lambdas, and `lambda_arity` is how many values they receive.
    - `newer_from` is the lowest argument count that release 0.1.0 rejects. It is 0 if that release lacks the function.
    - `zone` is the position of the time zone argument.
    """

    arguments_min: int
    arguments_max: int | None
    run: Callable[..., Value]
    description: str
    lambda_positions: tuple[int, ...] = ()
    newer_from: int | None = None
    zone: int | None = None
    lambda_arity: int = 1


link_to_chars_max = 254
"""The maximum length of a signed link's recipient, which is that of an email address."""


class FunctionCall(NamedTuple):
    """A function call in an expression. `texts` has the value of each string literal argument, and None for others."""

    name: str
    texts: tuple[str | None, ...]

    def is_newer(self) -> bool:
        """Return whether release 0.1.0 rejects this call."""
        spec = FUNCTIONS.get(self.name)
        return spec is not None and spec.newer_from is not None and len(self.texts) >= spec.newer_from

    def gives_text(self) -> bool:
        """Return whether the result is text on purpose, even if it has only digits."""
        if self.name == "formatDate":  # A single field, such as "%Y", is a number in a string.
            return not (len(self.texts) > 1 and re.fullmatch(r"%-?\w", self.texts[1] or ""))
        return self.name in _TEXT_FUNCTIONS

    def has_zone(self) -> bool:
        spec = FUNCTIONS.get(self.name)
        return spec is not None and spec.zone is not None and len(self.texts) > spec.zone

    def date_literals(self) -> set[str]:
        """Return the string literals that are read as UTC dates unless they include a zone."""
        if self.name not in DATE_FUNCTIONS or self.has_zone():
            return set()
        return {text for text in self.texts[: 2 if self.name == "dateDiff" else 1] if text is not None}

    def problem(self) -> str | None:
        """Return why the call always fails because of its literal arguments, or None."""
        if self.name not in DATE_FUNCTIONS:
            return None
        try:
            if self.has_zone() and (zone := self.texts[-1]) is not None:
                zone_of(zone)
            for unit in self.texts[_UNITS_AT.get(self.name, 9) :][:1]:
                if unit is not None:
                    dates.unit_of(unit)
        except ExpressionError as error:
            return str(error)
        pattern = self.texts[1] if self.name == "formatDate" and len(self.texts) > 1 else None
        return pattern_problem(pattern) if pattern is not None else None


def bind_call(
    name: str, arguments: Sequence[Closure | LambdaFunction], position: int, *, orders_text: bool
) -> Closure:
    """Build the closure for a function call. With `orders_text`, it may order numeric strings alphabetically.

    Raises `ExpressionError` for an unknown name, a wrong argument count or a misplaced lambda.
    """
    if name == "now":
        _check_count(name, 0, 0, len(arguments))
        return lambda scope: scope.now()
    if name == "link":
        _check_count(name, 1, 2, len(arguments))
        return _link(arguments, position)
    spec = FUNCTIONS.get(name)
    if spec is None:
        raise ExpressionError(f"unknown function {name!r}{_suggest_function(name)}")
    _check_count(name, spec.arguments_min, spec.arguments_max, len(arguments))
    for at, argument in enumerate(arguments):
        if isinstance(argument, LambdaFunction) and at not in spec.lambda_positions:
            raise ExpressionError(f"{name} does not accept a function (x => …) as argument {at + 1}")
        if at in spec.lambda_positions and not isinstance(argument, LambdaFunction):
            raise ExpressionError(f"{name} requires a function (x => …) as argument {at + 1}")
    if name in ("default", "coalesce", "get"):
        return _lenient(name, spec.run, arguments, position)
    checked = None if orders_text and name in ORDERING_FUNCTIONS else CHECKED_FUNCTIONS.get(name)
    return _call(name, spec.run if checked is None else partial(checked, spec.run), arguments, position)


def _check_count(name: str, least: int, most: int | None, count: int) -> None:
    if count < least or (most is not None and count > most):
        wanted = (
            str(least) if least == most else (f"{least} or more" if most is None else f"{least} to {most}")
        )
        raise ExpressionError(f"{name} takes {wanted} argument{'' if wanted == '1' else 's'}, got {count}")


def _suggest_function(name: str) -> str:
    suggestions = get_close_matches(name, [*FUNCTIONS, "now", "link"], n=1)
    return f"; did you mean {suggestions[0]!r}?" if suggestions else ""


def _link(arguments: Sequence[Closure | LambdaFunction], position: int) -> Closure:
    closures: list[Closure] = []
    for at, argument in enumerate(arguments):
        if isinstance(argument, LambdaFunction):
            raise ExpressionError(f"link does not accept a function (x => …) as argument {at + 1}")
        closures.append(argument)

    def text(value: Value, what: str, chars_max: int) -> str:
        if type(value) is not str or not 0 < len(value) <= chars_max:
            shown = f"{len(value)} characters" if type(value) is str else kind_name(value)
            message = f"link takes {what}, a string of 1 to {chars_max} characters, got {shown}"
            raise ExpressionError(message, position)
        return value

    def run(scope: ExpressionScope) -> Value:
        name = text(closures[0](scope), "the id of an approval or the name of a signal", signal_chars_max)
        to = [text(each(scope), "the address that it is sent to", link_to_chars_max) for each in closures[1:]]
        if to and not to[0].isprintable():
            raise ExpressionError("link takes the address that it is sent to in one line", position)
        try:
            return scope.link(name, *to)
        except ExpressionError as error:
            raise ExpressionError(f"link: {error.reason}", position) from None

    return run


def _call(
    name: str, function: Callable[..., Value], arguments: Sequence[Closure | LambdaFunction], position: int
) -> Closure:
    operands = [each.caller if isinstance(each, LambdaFunction) else each for each in arguments]

    def run(scope: ExpressionScope) -> Value:
        values = [operand(scope) for operand in operands]
        try:
            if scope.work_left is None:
                return function(*values)
            scope.charge_work(*values)
            result = function(*values)
            scope.charge_work(result)
            return result
        except ExpressionError as error:
            if error.position is not None:
                raise
            raise type(error)(f"{name}: {error.reason}", position) from None
        except (ArithmeticError, ValueError) as error:
            raise ExpressionError(f"{name} has no result: {error}", position) from error

    parameters = {name for each in arguments if isinstance(each, LambdaFunction) for name in each.parameters}
    return _restoring_names(run, parameters) if parameters else run


def _restoring_names(inner: Closure, parameters: set[str]) -> Closure:
    """Wrap a function call, so that the parameters of its lambda are not visible afterwards."""

    def run(scope: ExpressionScope) -> Value:
        names = scope.names
        shadowed = {name: names[name] for name in parameters if name in names}
        try:
            return inner(scope)
        finally:
            for name in parameters:
                names.pop(name, None)
            names.update(shadowed)

    return run


def _lenient(
    name: str, function: Callable[..., Value], arguments: Sequence[Closure | LambdaFunction], position: int
) -> Closure:
    """Build a call like `_call`, but treat a missing argument value as null."""

    def quiet(argument: Closure) -> Closure:
        def run(scope: ExpressionScope) -> Value:
            try:
                return argument(scope)
            except MissingValue:
                return None

        return run

    return _call(
        name, function, [a if isinstance(a, LambdaFunction) else quiet(a) for a in arguments], position
    )


# --- arguments --------------------------------------------------------------------------------------------


def _array(value: Value) -> list[Value]:
    if isinstance(value, list):
        return value
    plain = operators.to_plain_value(value)
    if isinstance(plain, list):
        return plain
    raise ExpressionError(f"needs an array, got {kind_name(value)}")


def _object(value: Value) -> dict[str, Value]:
    plain = value if type(value) is dict else operators.to_plain_value(value)
    if type(plain) is dict:
        return plain
    raise ExpressionError(f"needs an object, got {kind_name(value)}")


def _text(value: Value) -> str:
    if type(value) is str:
        return value
    raise ExpressionError(f"needs a string, got {kind_name(value)}")


def _is_exact_integer(value: Value) -> bool:
    """Return whether the value is an int that must not lose digits by conversion to float64."""
    return type(value) is int and not emulate_release_0_1.get()


def _integer(value: Value) -> int:
    result = number(value, "this place")
    if not math.isfinite(result) or result != int(result):
        raise ExpressionError(f"needs a whole number, got {operators.number_text(result)}")
    return int(result)


def _numbers(arguments: Sequence[Value]) -> Sequence[Value]:
    """Return the numbers in a single array argument, or else the arguments themselves."""
    items = _array(arguments[0]) if len(arguments) == 1 and not _is_number(arguments[0]) else arguments
    if not {float, int}.issuperset(map(type, items)):
        items = [item if type(item) is int else number(item, "each element") for item in items]
    return items


def _is_number(value: Value) -> bool:
    return kind_name(value) == "number"


def _bounded(text: str) -> str:
    if len(text) > TEXT_LENGTH_MAX:
        raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
    return text


# --- Function implementations -------------------------------------------------------------------------------


def text_of(value: Value) -> str:
    """Convert any value to text. Arrays and objects become JSON."""
    text = operators.scalar_text(value)
    return text if text is not None else _to_json(value)


def texts_of(values: Iterable[Value], *, are_keys: bool = False) -> Iterator[str]:
    """Yield `text_of` each value. A number that repeats is formatted only once. As a key, -0 is 0."""
    numbers: dict[float, str] = {}
    for value in values:
        if type(value) is str:
            yield value
        elif type(value) is float and (value or are_keys):  # 0 and -0 are equal, but their texts differ.
            yield numbers.get(value) or numbers.setdefault(value, operators.number_text(value + 0.0))
        else:
            yield text_of(value)


def _escape(value: Value, syntax: Value = "html") -> str:
    if type(syntax) is not str or syntax not in SYNTAXES:
        raise ExpressionError(f"the syntax must be one of {', '.join(SYNTAXES)}")
    text = SYNTAXES[syntax].escape_after("")(text_of(value))
    if len(text) > TEXT_LENGTH_MAX:
        raise ExpressionError(f"the escaped text is longer than {TEXT_LENGTH_MAX} characters")
    return text


def _text_in(value: Value, encoding: Value = None) -> str:
    if type(value) is Bytes:
        return bytes_functions.decode_bytes(value, encoding)
    if encoding is not None:
        raise ExpressionError(f"only bytes have an encoding, got {kind_name(value)}")
    return text_of(value)


def _to_number(value: Value) -> Value:
    if _is_exact_integer(value):
        return value
    if type(value) is str:
        exact = None if emulate_release_0_1.get() else parse_big_integer(value.strip())
        if exact is not None:
            return exact
        try:
            result = float(value.strip()) if "_" not in value else _no_number(value)
        except ValueError:
            return _no_number(value)
        if emulate_release_0_1.get() or math.isfinite(result):
            return result
        if value.strip().lstrip("-").isdigit():
            raise ExpressionError(f"a whole number has up to {INTEGER_DIGITS_MAX} digits, this text has more")
        return result if result == result else _no_number(value)  # "nan" may be a person's name.
    if type(value) is bool:
        return 1.0 if value else 0.0
    return number(value, "number()")


def _no_number(text: str) -> float:
    hint = f"; {SET_COLUMN_TYPE}" if is_formatted_number(text) else ""
    raise ExpressionError(f"{text[:40]!r} is not a number{hint}")


def _to_json(value: Value) -> str:
    try:
        return _bounded(operators.json_text(value))
    except ValueError as error:
        raise ExpressionError(f"cannot be written as JSON: {error}") from error


def _parse_json(text: Value) -> Value:
    try:
        value = (decode_as_0_23 if parses_json_as_0_23.get() else decode_whole)(_text(text))
        return with_floats(value) if emulate_release_0_1.get() else value
    except ValueError as error:
        raise ExpressionError(f"not JSON: {error}") from error
    except RecursionError:
        raise ExpressionError("the JSON nests too deeply") from None


def _round(value: Value, digits: Value = 0.0) -> Value:
    """Round half away from zero, as is usual for money and as language version 1 does."""
    places = _integer(digits)
    if not -15 <= places <= 15:
        raise ExpressionError("digits go from -15 to 15")
    if _is_exact_integer(value):
        return value if places >= 0 else _round_integer(value, 10**-places)
    amount = number(value, "round")
    if not math.isfinite(amount) or (
        abs(amount) >= 1e15 and (emulate_release_0_1.get() or amount.is_integer())
    ):
        return amount
    # `repr` gives the shortest decimal for the float, so 1.005 rounds as written, not as stored.
    exact = Decimal(repr(amount)).quantize(_LAST_PLACES[places], ROUND_HALF_UP, _ROUNDING)
    return float(exact)


_ROUNDING = Context(prec=40)
_LAST_PLACES = {places: Decimal(1).scaleb(-places) for places in range(-15, 16)}


def _round_integer(value: int, unit: int) -> Value:
    count, rest = divmod(abs(value), unit)
    size = (count + (2 * rest >= unit)) * unit
    return normalize_integer(size if value > 0 else -size)


def _floor_like(function: Callable[[float], int]) -> Callable[[Value], Value]:
    def run(value: Value) -> Value:
        if _is_exact_integer(value):
            return value
        amount = number(value, "this")
        return float(function(amount)) if math.isfinite(amount) else amount

    return run


def _sqrt(value: Value) -> float:
    amount = number(value, "sqrt")
    if amount < 0:
        raise ExpressionError("no root of a negative number")
    return math.sqrt(amount)


def _extreme(choose: Callable[[Sequence[Any]], Any], name: str) -> Callable[..., Value]:
    def run(*arguments: Value) -> Value:
        items = _array(arguments[0]) if len(arguments) == 1 else list(arguments)
        if not items:
            raise ExpressionError(f"an empty array has no {name}")
        for item in () if has_native_order(items) else items[1:]:
            operators.less(items[0], item)  # raises when they cannot be ordered
        return choose(items)

    return run


def _average(*arguments: Value) -> Value:
    values = _numbers(arguments)
    if not values:
        raise ExpressionError("an empty array has no average")
    return operators.divide(operators.sum_numbers(values), float(len(values)))


def _with_element_in_errors(run: Callable[..., Value]) -> Callable[..., Value]:
    """Adapt a function over enumerated elements to take an array, and add the current element to its errors."""

    def run_on_array(items: Value, *arguments: Value) -> Value:
        array = _array(items)
        numbered = zip(count_from(0.0), array, strict=False)
        try:
            return run(numbered, *arguments)
        except ExpressionError as error:
            at = int(next(numbered, (len(array), None))[0]) - 1
            cause = error  # Python unbinds `error` after this block, and the text is built lazily.

            def text() -> str:
                return f"{cause.reason}, at {describe_element(at, array[at])}"

            raise type(error)(text, error.position, error.text) from None

    return run_on_array


_Numbered = Iterator[tuple[float, Value]]


@_with_element_in_errors
def _map(numbered: _Numbered, function: Callable[..., Value]) -> list[Value]:
    return [function(item, at) for at, item in numbered]


def _is_true(result: Value) -> bool:
    return operators.boolean(result, "the function")


@_with_element_in_errors
def _filter(numbered: _Numbered, function: Callable[..., Value]) -> list[Value]:
    return [
        item
        for at, item in numbered
        if (met := function(item, at)) is not False and (met is True or _is_true(met))
    ]


@_with_element_in_errors
def _find(numbered: _Numbered, function: Callable[..., Value]) -> Value:
    return next((item for at, item in numbered if _is_true(function(item, at))), None)


@_with_element_in_errors
def _any(numbered: _Numbered, function: Callable[..., Value]) -> bool:
    return any(_is_true(function(item, at)) for at, item in numbered)


@_with_element_in_errors
def _all(numbered: _Numbered, function: Callable[..., Value]) -> bool:
    return all(_is_true(function(item, at)) for at, item in numbered)


@_with_element_in_errors
def _reduce(numbered: _Numbered, function: Callable[..., Value], start: Value) -> Value:
    result = start
    for at, item in numbered:
        result = function(result, item, at)
    return result


def _sort(items: Value, key: Any = None, order: Value = "asc") -> list[Value]:
    """Sort stably in "asc" or "desc" order. Nulls are the smallest values."""
    array = _array(items)
    return sorted_by(array if key is None else [key(item) for item in array], array, order)


def distinct_by(keys: Sequence[Value], items: Sequence[Value]) -> list[Value]:
    """Return the first item for each distinct key."""
    seen: dict[Hashable, Value] = {}
    for key, item in zip(keys, items, strict=True):
        is_own_identity = type(key) is str or (type(key) is float and key and key == key)
        seen.setdefault(key if is_own_identity else (_identity_text(key),), item)
    return list(seen.values())


def _identity_text(value: Value) -> str:
    """Return a string that is the same for equal values."""
    if emulate_release_0_1.get():
        return f"{kind_name(value)}{value if isinstance(value, (str, float, bool)) else _to_json(value)}"
    if type(value) is float:
        value += 0.0  # -0 is 0
    return f"{kind_name(value)}{value if isinstance(value, (str, float, bool)) else _to_json(_canonicalize(value))}"


def _canonicalize(value: Value) -> Value:
    """Normalize the details that `==` ignores: key order, and the name and type of bytes."""
    if type(value) is dict:
        return {key: _canonicalize(value[key]) for key in sorted(value)}
    if type(value) is Bytes:
        return Bytes(value.data)
    return [_canonicalize(item) for item in value] if isinstance(value, list) else value


def _unique(items: Value, key: Any = None) -> list[Value]:
    array = _array(items)
    keys = array if key is None else [key(item) for item in array]
    check_distinct(keys)
    return distinct_by(keys, array)


def _flatten(items: Value, depth: Value = 1.0) -> list[Value]:
    levels = _integer(depth)
    result = list(_array(items))
    for _ in range(min(max(levels, 0), 100)):
        if not any(isinstance(item, list) for item in result):
            break
        result = [inner for item in result for inner in (item if isinstance(item, list) else [item])]
        if len(result) > LIST_LENGTH_MAX:
            raise ExpressionError(f"the array grows past {LIST_LENGTH_MAX} elements")
    return result


def _slice(value: Value, start: Value, end: Value = None) -> Value:
    items = value if isinstance(value, (list, str)) else _array(value)
    return items[_integer(start) : None if end is None else _integer(end)]


def _range(first: Value, second: Value = None, step: Value = 1.0) -> list[Value]:
    """Return 0 to n-1 for `range(n)`, or a up to but excluding b for `range(a, b, step)`."""
    if _is_exact_integer(first) or _is_exact_integer(second):
        begin, end = (0.0, first) if second is None else (first, second)
        return [operators.add(begin, at) for at in _range(operators.subtract(end, begin), None, step)]
    start, stop = (
        (0.0, number(first, "range")) if second is None else (number(first, "range"), number(second, "range"))
    )
    stride = number(step, "range")
    if stride == 0 or not all(map(math.isfinite, (start, stop, stride))):
        raise ExpressionError("the step of a range is not 0, and its numbers are finite")
    count = max(0, math.ceil((stop - start) / stride))
    if count > LIST_LENGTH_MAX:
        raise ExpressionError(f"a range has at most {LIST_LENGTH_MAX} elements, this has {count}")
    return [start + at * stride for at in range(count)]


def _zip(*arrays: Value) -> list[Value]:
    return [list(row) for row in zip(*map(_array, arrays), strict=False)]


def grouped_by(keys: Iterable[Value], items: Sequence[Value]) -> dict[str, list[Value]]:
    """Group the items by the text of their keys."""
    groups: defaultdict[str, list[Value]] = defaultdict(list)
    for text, item in zip(texts_of(keys, are_keys=True), items, strict=True):
        groups[text].append(item)
    return dict(groups)


def _group_by(items: Value, key: Callable[..., Value]) -> dict[str, list[Value]]:
    array = _array(items)
    return grouped_by(map(key, array), array)


def _key_by(items: Value, key: Callable[..., Value]) -> dict[str, Value]:
    array = _array(items)
    return dict(zip(texts_of(map(key, array), are_keys=True), array, strict=True))


def _from_entries(entries: Value) -> dict[str, Value]:
    rows = [_object(entry) for entry in _array(entries)]
    if not all("key" in row and "value" in row for row in rows):
        raise ExpressionError("each element needs a key and a value")
    return {_text(row["key"]): row["value"] for row in rows}


_MISSING_KEYS_CHECKED = 20


def _pick(value: Value, keys: Value, *, keep: bool) -> dict[str, Value]:
    chosen, fields = dict.fromkeys(_text(key) for key in _array(keys)), _object(value)
    for name in islice((each for each in chosen if each not in fields), _MISSING_KEYS_CHECKED):
        meant = likely_spelling(name, (each for each in fields if each not in chosen), 4)
        if meant is not None:
            reject_mistake(
                f"the object has no key {name[:100]!r}; did you mean {meant[:100]!r}? "
                "If it is optional, test it with has() first"
            )
    return {key: item for key, item in fields.items() if (key in chosen) is keep}


def _merge(*objects: Value) -> dict[str, Value]:
    result: dict[str, Value] = {}
    for item in objects:
        result.update(_object(item))
    return result


_ARRAY_INDEX = re.compile(r"-?[0-9]{1,9}")


def _get(value: Value, path: Value, otherwise: Value = None) -> Value:
    """Return the value at a dotted path, in which numbers are indexes, or `otherwise` if it is missing or null."""
    for part in _text(path).split("."):
        value = value if isinstance(value, (dict, list)) else operators.to_plain_value(value)
        if type(value) is dict and part in value:
            value = value[part]
        elif (
            isinstance(value, list) and _ARRAY_INDEX.fullmatch(part) and -len(value) <= int(part) < len(value)
        ):
            value = value[int(part)]
        else:
            return otherwise
    return otherwise if value is None else value


def _replace(text: Value, old: Value, new: Value) -> str:
    source, search, put = _text(text), _text(old), _text(new)
    if len(source) + source.count(search) * len(put) > 2 * TEXT_LENGTH_MAX:
        raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
    return _bounded(source.replace(search, put))


def _split(text: Value, separator: Value) -> list[Value]:
    return list(_text(text).split(separator)) if _text(separator) else list(_text(text))


def _join(items: Value, separator: Value = "") -> str:
    between, texts = _text(separator), list(texts_of(_array(items)))
    if sum(map(len, texts)) + len(between) * len(texts) > TEXT_LENGTH_MAX + len(between):
        raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
    return between.join(texts)


def _repeat(text: Value, times: Value) -> str:
    source, count = _text(text), _integer(times)
    if len(source) * max(count, 0) > TEXT_LENGTH_MAX:
        raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
    return source * count


def _pad(text: Value, width: Value, fill: Value = " ", *, left: bool) -> str:
    source, size, filler = text_of(text), _integer(width), _text(fill)
    if len(filler) != 1 or size > TEXT_LENGTH_MAX:
        raise ExpressionError("pads with one character, to a bounded width")
    return source.rjust(size, filler) if left else source.ljust(size, filler)


def _length(value: Value) -> float:
    if isinstance(value, (list, str, dict)):
        return float(len(value))
    if type(value) is Bytes:
        return float(len(value.data))
    return float(len(_array(value)))


def _index_of(value: Value, item: Value) -> float:
    if type(value) is str:
        return float(value.find(_text(item)))
    return float(operators.index_of(item, _array(value)))


def _reverse(value: Value) -> Value:
    return value[::-1] if type(value) is str else _array(value)[::-1]


def _chunk(items: Value, size: Value) -> list[Value]:
    count = _integer(size)
    if count < 1:
        raise ExpressionError("a chunk has at least one element")
    array = _array(items)
    return [array[at : at + count] for at in range(0, len(array), count)]


def _ends(value: Value, at: int) -> Value:
    items = value if type(value) is str else _array(value)
    return items[at] if items else None


def _date_function(run: Callable[..., Value], about: str) -> FunctionSpec:
    """Return the spec of a function that takes a date and an optional zone."""
    return FunctionSpec(1, 2, run, about, newer_from=2, zone=1)


FUNCTIONS: dict[str, FunctionSpec] = {
    # strings
    "upper": FunctionSpec(1, 1, lambda s: _text(s).upper(), "a string in uppercase"),
    "lower": FunctionSpec(1, 1, lambda s: _text(s).lower(), "a string in lowercase"),
    "trim": FunctionSpec(
        1, 1, lambda s: _text(s).strip(), "a string without leading and trailing whitespace"
    ),
    "split": FunctionSpec(2, 2, _split, "a string split into an array at each separator"),
    "join": FunctionSpec(1, 2, _join, "the elements joined into one string, with a separator"),
    "replace": FunctionSpec(3, 3, _replace, "a string with every occurrence of `old` replaced by `new`"),
    "startsWith": FunctionSpec(
        2, 2, lambda s, p: _text(s).startswith(_text(p)), "whether a string starts with `part`"
    ),
    "endsWith": FunctionSpec(
        2, 2, lambda s, p: _text(s).endswith(_text(p)), "whether a string ends with `part`"
    ),
    "contains": FunctionSpec(2, 2, lambda h, n: operators.contains(n, h), "the same as `b in a`"),
    "includes": FunctionSpec(2, 2, lambda h, n: operators.contains(n, h), "an alias of `contains`"),
    "indexOf": FunctionSpec(2, 2, _index_of, "the index of a substring or element, or -1 if it is not found"),
    "substring": FunctionSpec(
        2,
        3,
        lambda s, a, b=None: _slice(_text(s), a, b),
        "the part of a string from index a up to, but not including, b",
    ),
    "repeat": FunctionSpec(2, 2, _repeat, "a string repeated n times"),
    "padStart": FunctionSpec(
        2, 3, lambda s, w, f=" ": _pad(s, w, f, left=True), "a string padded at the start to the given width"
    ),
    "padEnd": FunctionSpec(
        2, 3, lambda s, w, f=" ": _pad(s, w, f, left=False), "a string padded at the end to the given width"
    ),
    "toUpperCase": FunctionSpec(1, 1, lambda s: _text(s).upper(), "an alias of `upper`"),
    "toLowerCase": FunctionSpec(1, 1, lambda s: _text(s).lower(), "an alias of `lower`"),
    # numbers
    "abs": FunctionSpec(
        1, 1, lambda x: abs(x if _is_exact_integer(x) else number(x, "abs")), "the absolute value"
    ),
    "floor": FunctionSpec(1, 1, _floor_like(math.floor), "a number rounded down to an integer"),
    "ceil": FunctionSpec(1, 1, _floor_like(math.ceil), "a number rounded up to an integer"),
    "round": FunctionSpec(
        1,
        2,
        _round,
        "a number rounded to `digits` decimal places (default 0), with halves rounded away from zero",
    ),
    "sqrt": FunctionSpec(1, 1, _sqrt, "the square root"),
    "pow": FunctionSpec(2, 2, operators.power, "the same as `a ** b`"),
    "min": FunctionSpec(
        1, None, _extreme(min, "smallest"), "the smallest element of an array, or the smallest argument"
    ),
    "max": FunctionSpec(
        1, None, _extreme(max, "largest"), "the largest element of an array, or the largest argument"
    ),
    "sum": FunctionSpec(
        1, None, lambda *a: operators.sum_numbers(_numbers(a)), "the sum of an array or of the arguments"
    ),
    "avg": FunctionSpec(1, None, _average, "the average of an array or of the arguments"),
    # arrays
    "map": FunctionSpec(
        2, 2, _map, "the results of calling a function (element, index) on each element", (1,), lambda_arity=2
    ),
    "filter": FunctionSpec(
        2, 2, _filter, "the elements for which a function returns true", (1,), lambda_arity=2
    ),
    "find": FunctionSpec(
        2, 2, _find, "the first element for which a function returns true, or null", (1,), lambda_arity=2
    ),
    "any": FunctionSpec(
        2, 2, _any, "whether a function returns true for at least one element", (1,), lambda_arity=2
    ),
    "all": FunctionSpec(
        2, 2, _all, "whether a function returns true for every element", (1,), lambda_arity=2
    ),
    "reduce": FunctionSpec(
        3,
        3,
        _reduce,
        "the elements combined into one value by a function (result, element, index), beginning with `start`",
        (1,),
        lambda_arity=3,
    ),
    "sort": FunctionSpec(
        1, 3, _sort, 'a sorted array, with an optional key function and order ("asc" or "desc")', (1,)
    ),
    "unique": FunctionSpec(
        1,
        2,
        _unique,
        "an array without duplicates, compared by an optional key function; the first occurrence is kept",
        (1,),
    ),
    "groupBy": FunctionSpec(
        2, 2, _group_by, "an object that maps each key to an array of the elements with that key", (1,)
    ),
    "keyBy": FunctionSpec(2, 2, _key_by, "an object that maps each key to the element with that key", (1,)),
    "reverse": FunctionSpec(1, 1, _reverse, "an array or a string in reverse order"),
    "flatten": FunctionSpec(
        1, 2, _flatten, "an array with nested arrays flattened by `levels` levels (default 1)"
    ),
    "slice": FunctionSpec(
        2,
        3,
        _slice,
        "the elements from index a up to, but not including, b; negative indexes count from the end",
    ),
    "chunk": FunctionSpec(2, 2, _chunk, "an array split into arrays of n elements"),
    "range": FunctionSpec(1, 3, _range, "the numbers from a up to, but not including, b"),
    "zip": FunctionSpec(
        1, None, _zip, "arrays combined by index: all first elements, all second elements, and so on"
    ),
    "first": FunctionSpec(1, 1, lambda a: _ends(a, 0), "the first element, or null"),
    "last": FunctionSpec(1, 1, lambda a: _ends(a, -1), "the last element, or null"),
    "length": FunctionSpec(1, 1, _length, "the number of characters, elements, keys or bytes"),
    "size": FunctionSpec(
        1,
        1,
        lambda v: float(len(bytes_functions.raw_bytes_of(v))),
        "the size in bytes; a string is measured in UTF-8",
        newer_from=0,
    ),
    # objects
    "keys": FunctionSpec(1, 1, lambda o: sorted(_object(o)), "the keys of an object, sorted"),
    "values": FunctionSpec(
        1, 1, lambda o: [_object(o)[k] for k in sorted(_object(o))], "the values of an object, sorted by key"
    ),
    "entries": FunctionSpec(
        1,
        1,
        lambda o: [{"key": k, "value": _object(o)[k]} for k in sorted(_object(o))],
        "the fields of an object, as an array of {key, value}",
    ),
    "fromEntries": FunctionSpec(1, 1, _from_entries, "an object built from an array of {key, value}"),
    "merge": FunctionSpec(1, None, _merge, "several objects merged into one; later values take precedence"),
    "pick": FunctionSpec(2, 2, lambda o, k: _pick(o, k, keep=True), "an object with only the given keys"),
    "omit": FunctionSpec(2, 2, lambda o, k: _pick(o, k, keep=False), "an object without the given keys"),
    "has": FunctionSpec(2, 2, lambda o, k: _text(k) in _object(o), "whether an object has a key"),
    "get": FunctionSpec(2, 3, _get, "the value at a dotted path, or a default"),
    # types and conversions
    "text": FunctionSpec(
        1,
        2,
        _text_in,
        "a value as a string; arrays and objects become JSON, and bytes are decoded (UTF-8 by default)",
        newer_from=2,
    ),
    "string": FunctionSpec(1, 2, _text_in, "an alias of `text`", newer_from=2),
    "number": FunctionSpec(1, 1, _to_number, "a string or boolean converted to a number"),
    "type": FunctionSpec(
        1, 1, kind_name, "the type of a value: number, text, boolean, null, array, object, date or bytes"
    ),
    "isNull": FunctionSpec(1, 1, lambda v: v is None, "whether a value is null"),
    "coalesce": FunctionSpec(
        1,
        None,
        lambda *a: next((x for x in a if x is not None), None),
        "the first argument that is not null or missing",
    ),
    "default": FunctionSpec(
        2,
        2,
        lambda v, d: d if v is None else v,
        "the first argument, or the second if the first is null or missing",
    ),
    "toJson": FunctionSpec(1, 1, _to_json, "a value as a JSON string"),
    "parseJson": FunctionSpec(1, 1, _parse_json, "the value parsed from a JSON string"),
    "base64": FunctionSpec(1, 1, bytes_functions.to_base64, "bytes or a string encoded as base64"),
    "fromBase64": FunctionSpec(
        1, 1, bytes_functions.from_base64, "base64 decoded to a string, or to bytes if the data is not text"
    ),
    "bytes": FunctionSpec(
        1,
        4,
        bytes_functions.to_bytes,
        "a string converted to bytes, with an optional encoding (including base64 and hex), media type and file name",
        newer_from=0,
    ),
    "sha256": FunctionSpec(1, 1, bytes_functions.sha256, "the SHA-256 hash of bytes or a string, in hex"),
    "hmac": FunctionSpec(
        2,
        4,
        bytes_functions.hmac_of,
        "the HMAC of a message with sha256 (the default), sha1, sha384 or sha512, in hex (the default) or base64",
        newer_from=0,
    ),
    "encodeUrl": FunctionSpec(
        1,
        1,
        lambda v: quote(text_of(v), safe=""),
        "a value percent-encoded for use in a URL; `/` becomes `%2F`",
        newer_from=0,
    ),
    "decodeUrl": FunctionSpec(
        1,
        1,
        lambda s: unquote(_text(s)),
        "a percent-encoded string decoded; `+` is left unchanged",
        newer_from=0,
    ),
    "escape": FunctionSpec(
        1, 2, _escape, "a value escaped for html (the default), xml, markdown or mrkdwn", newer_from=0
    ),
    "raw": FunctionSpec(
        1,
        1,
        lambda v: v,
        "the value itself, which a template then inserts into markup unescaped",
        newer_from=0,
    ),
    # dates
    "parseDate": _date_function(
        dates.to_date, "a date parsed from an RFC 3339 or RFC 1123 string, or from Unix seconds"
    ),
    "formatDate": FunctionSpec(
        1,
        3,
        dates.format_date,
        'a date formatted as RFC 3339, or with a pattern such as "%d.%m.%Y"',
        (),
        3,
        2,
    ),
    "toEpoch": FunctionSpec(1, 1, dates.epoch, "a date as Unix seconds"),
    "toEpochMillis": FunctionSpec(1, 1, lambda d: dates.epoch(d) * 1000.0, "a date as Unix milliseconds"),
    "fromEpoch": FunctionSpec(
        1, 1, lambda s: dates.from_epoch(number(s, "fromEpoch")), "the date for a Unix time in seconds"
    ),
    "fromEpochMillis": FunctionSpec(
        1,
        1,
        lambda s: dates.from_epoch_millis(number(s, "fromEpochMillis")),
        "the date for a Unix time in milliseconds",
    ),
    "dateAdd": FunctionSpec(
        2, 4, dates.add, "a date plus an amount of a unit (seconds by default)", (), 4, 3
    ),
    "dateDiff": FunctionSpec(
        2, 4, dates.difference, "the difference a - b in a unit (seconds by default)", (), 4, 3
    ),
    "startOf": FunctionSpec(
        2, 3, dates.start_of, "the start of the day, month or other unit that contains a date", (), 0, 2
    ),
    "year": _date_function(lambda *d: float(dates.to_local_time(*d).year), "the year of a date"),
    "month": _date_function(lambda *d: float(dates.to_local_time(*d).month), "the month, from 1 to 12"),
    "day": _date_function(lambda *d: float(dates.to_local_time(*d).day), "the day of the month"),
    "hour": _date_function(lambda *d: float(dates.to_local_time(*d).hour), "the hour, from 0 to 23"),
    "minute": _date_function(lambda *d: float(dates.to_local_time(*d).minute), "the minute, from 0 to 59"),
    "second": _date_function(lambda *d: float(dates.to_local_time(*d).second), "the second, from 0 to 59"),
    "weekday": _date_function(
        lambda *d: float(dates.to_local_time(*d).isoweekday()),
        "the day of the week, from 1 (Monday) to 7 (Sunday)",
    ),
}

FUNCTIONS_ADDED_IN_0_24 = frozenset({"escape", "raw"})
"""A workflow can call these functions only when the whole cluster supports them."""

_TEXT_FUNCTIONS = frozenset(
    {
        "text", "string", "join", "padStart", "padEnd", "repeat", "upper", "lower", "toUpperCase", "toLowerCase",
        "toJson", "base64", "sha256", "hmac", "encodeUrl", "escape", "link", "type",
    }
)  # fmt: skip
"""The functions that build text. `trim`, `replace` and `substring` are not listed: they also extract numbers."""

DATE_FUNCTIONS = frozenset(
    {
        "parseDate", "formatDate", "toEpoch", "toEpochMillis", "dateAdd", "dateDiff", "startOf", "year", "month", "day",
        "hour", "minute", "second", "weekday",
    }
)  # fmt: skip
"""The functions whose first arguments may be date strings."""
_UNITS_AT = {"dateAdd": 2, "dateDiff": 2, "startOf": 1}
