"""Parses the expressions of language version 2 and compiles them to closures.

    expression  = [ comparison-sign addition ]      a leading operator: "> 5" means input > 5
                | choice
    choice      = coalesce [ "?" choice ":" choice ]
    coalesce    = or { "??" or }                    the right side if the left is null or missing
    or          = and { ( "||" | "or" ) and }       short-circuits; both sides must be booleans
    and         = not { ( "&&" | "and" ) not }
    not         = ( "!" | "not" ) not | comparison
    comparison  = addition [ sign addition ]        == != < <= > >= in; they do not chain
    addition    = product { ( "+" | "-" ) product }
    product     = unary { ( "*" | "/" | "%" ) unary }
    unary       = ( "-" | "+" ) unary | power
    power       = postfix [ "**" unary ]
    postfix     = primary { "." name [ arguments ] | "?." name | "[" choice "]" }
    primary     = number | text | "true" | "false" | "null" | name [ arguments ] | "(" choice ")"
                | "[" [ choice { "," choice } ] "]" | "{" [ key ":" choice { "," key ":" choice } ] "}"
    arguments   = "(" [ argument { "," argument } ] ")"
    argument    = name "=>" choice | "(" name { "," name } ")" "=>" choice | choice

Strings use single or double quotes and JSON escapes. Names consist of letters, digits, `_` and `$`. Any other field is
written as `input["a-b"]`. `x.f(a)` means `f(x, a)`. A bare name is looked up in the scope first, and then as a field of
the current value.

No Python source is generated. An expression is limited to `TEXT_MAX` characters and `DEPTH_MAX` levels, and
`ExpressionScope` limits how often lambdas run.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Collection, Mapping
from difflib import get_close_matches
from functools import lru_cache
from types import MappingProxyType
from typing import NamedTuple

from node.language.v2.expressions import operators
from node.language.v2.expressions.functions import FUNCTIONS, FunctionCall, bind_call
from node.language.v2.expressions.numeric_strings import OPERATOR_CHECKS, check_addition
from node.language.v2.expressions.scope import (
    Closure,
    ExpressionError,
    ExpressionScope,
    LambdaFunction,
    MissingValue,
    SampleSecrets,
    emulate_release_0_1,
)
from node.language.values import INTEGER_EXACT_MAX, Bytes, Int64, Value, parse_big_integer

TEXT_MAX = 10_000
"""The maximum length of an expression, in characters."""
DEPTH_MAX = 64
"""The maximum nesting depth, which keeps parsing and evaluation far below Python's recursion limit."""
CACHE_MAX = 4096
"""The size of the LRU cache of compiled expressions."""


class ExpressionToken(NamedTuple):
    kind: str  # number | text | name | sign | end
    value: str
    position: int


_TOKEN = re.compile(
    r"""\s*(?:
      (?P<number>\d+(?:_\d+)*(?:\.\d+)?(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)
    | (?P<text>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
    | (?P<name>[A-Za-z_$][A-Za-z0-9_$]*)
    | (?P<sign>=>|\?\?|\?\.(?![0-9])|\*\*|==|!=|<=|>=|&&|\|\||[-+*/%<>!?:.,()\[\]{}])
    )""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "/": "/", "\\": "\\", '"': '"', "'": "'"}
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_COMPARISONS = ("==", "!=", "<=", ">=", "<", ">")
_WORD = re.compile(r"[\w$]+(?:-[\w$]+)*")
"""Matches a word that users may write after a dot as if it were an identifier: `my-step`, `1`, `größe`."""


class StepReference(NamedTuple):
    """The span where an expression names a step: `.total` in `node.total`, or `"my-step"` in `node["my-step"]`."""

    step_id: str
    start: int
    end: int


class Composition(NamedTuple):
    """The operator and operands of a subexpression: `+`, `?` (a condition and two branches) or `??`.

    A string literal has the sign `text` and no parts.
    """

    sign: str
    parts: tuple[Closure, ...] = ()


class CompiledExpression(NamedTuple):
    """A compiled expression, with the results of its static analysis.

    - `nodes`: the step IDs that it reads as `node.<id>`.
    - `names`: its other free names.
    - `secrets`: the names that it reads as `secrets.<name>`.
    - `begins_with_sign`: whether it compares the current value, as `> 5` does.
    - `non_identifier_fields`: pairs such as (`node`, `my-step`) for `node.my-step`.
    - `compositions`: how its subexpressions combine into strings.
    - `unfilled`: lambda parameters that receive no value, and so resolve in the outer scope.
    """

    text: str
    run: Closure
    nodes: frozenset[str]
    names: frozenset[str]
    secrets: frozenset[str] = frozenset()
    begins_with_sign: bool = False
    calls: frozenset[FunctionCall] = frozenset()
    non_identifier_fields: frozenset[tuple[str, str]] = frozenset()
    compositions: Mapping[Closure, Composition] = MappingProxyType({})
    unfilled: frozenset[str] = frozenset()

    def evaluate(self, scope: ExpressionScope) -> Value:
        """Evaluate the expression. Raises `ExpressionError` with the position in the text."""
        try:
            return self.run(scope)
        except ExpressionError as error:
            if error.text:
                raise
            raise type(error)(error.reason, error.position, self.text) from None
        except RecursionError:
            raise ExpressionError("the values nest too deeply for this expression", None, self.text) from None

    def condition(self, scope: ExpressionScope) -> bool:
        """Evaluate the expression, and require a boolean result."""
        value = self.evaluate(scope)
        if value is True or value is False:
            return value
        raise ExpressionError(
            f"a condition must give true or false, this gives {operators.kind_name(value)}", 0, self.text
        )


@lru_cache(CACHE_MAX)
def compile_expression(text: str) -> CompiledExpression:
    """Compile an expression, with caching. Raises `ExpressionError` with the position of the error."""
    parser, run = _parse(text)
    return CompiledExpression(
        text,
        run,
        frozenset(parser.nodes),
        frozenset(parser.free_names),
        frozenset(parser.secrets),
        parser.begins_with_sign,
        frozenset(parser.calls),
        frozenset(parser.non_identifier_fields),
        parser.compositions,
        frozenset(parser.unfilled),
    )


def references_in(text: str) -> list[StepReference]:
    """Return the step references of an expression in source order. Raises `ExpressionError` if it is invalid."""
    return _parse(text)[0].references


def fields_read_in(text: str, roots: Collection[str]) -> list[tuple[str, StepReference | None]]:
    """Return each use of one of the `roots` in an expression, with the field that is read from it.

    The field's name is in `step_id`. The field is None if the root is read as a whole or with a computed key. Raises
    `ExpressionError` if the expression is invalid.
    """
    parser = _parse(text)[0]
    found: list[tuple[str, StepReference | None]] = []
    for at in parser.free_at:
        root, begin, name, after = (*parser.tokens[at : at + 4], *parser.tokens[-1:] * 2)[:4]
        if root.value not in roots:
            continue
        end, field = name.position + len(name.value), None
        if begin.value in (".", "?.") and after.value != "(":
            field = StepReference(name.value, begin.position + len(begin.value) - 1, end)
        elif begin.value == "[" and name.kind == "text" and after.value == "]":
            field = StepReference(_unquote(name, text), name.position, end)
        found.append((root.value, field))
    return found


def _parse(text: str) -> tuple[ExpressionParser, Closure]:
    if len(text) > TEXT_MAX:
        raise ExpressionError(f"the expression has {len(text)} characters, over the limit of {TEXT_MAX}")
    parser = ExpressionParser(text)
    try:
        return parser, parser.parse()
    except ExpressionError as error:
        if error.text:
            raise
        raise ExpressionError(error.reason, error.position, text) from None


def _tokenize(text: str) -> list[ExpressionToken]:
    tokens, position, end = [], 0, len(text.rstrip())
    while position < end:
        match = _TOKEN.match(text, position)
        if match is None:
            while text[position].isspace():
                position += 1
            shown = text[position]
            hint = " (a text that does not end)" if shown in "\"'" else ""
            hint = " (compare with ==)" if shown == "=" else hint
            hint = f"; write {_bracket_notation(text, position)}" if shown.isalnum() else hint
            raise ExpressionError(f"unexpected {shown!r}{hint}", position, text)
        kind = match.lastgroup or ""
        tokens.append(ExpressionToken(kind, match.group(kind), match.start(kind)))
        position = match.end()
    tokens.append(ExpressionToken("end", "", len(text)))
    return tokens


def _bracket_notation(text: str, position: int) -> str:
    """Return the bracket notation for the non-identifier at a position, such as `inputs["größe"]`."""
    start = position
    while start and (text[start - 1].isalnum() or text[start - 1] in "_$-"):
        start -= 1
    word = _WORD.match(text, start)
    before = text[max(0, start - 200) : start]
    path = re.search(r"[\w$.\[\]\"']*[\w\]](?=\??\.$)", before)
    root = path[0] if path else "" if before.endswith(".") else "input"
    return f'{root}["{word[0] if word else text[position]}"]'


class ExpressionParser:
    """A recursive descent parser. Each rule returns the closure for the text that it parsed."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens = _tokenize(text)
        self.at = 0
        self.depth = 0
        self.nodes: set[str] = set()
        self.references: list[StepReference] = []
        self.secrets: set[str] = set()
        self.free_names: set[str] = set()
        self.free_at: list[int] = []  # The token indexes of the free names.
        self.bound: list[str] = []  # The parameters of the enclosing lambdas.
        self.begins_with_sign = False
        self.calls: set[FunctionCall] = set()
        self.non_identifier_fields: set[tuple[str, str]] = set()
        self.compositions: dict[Closure, Composition] = {}
        self.unfilled: set[str] = set()

    def join(self, run: Closure, sign: str, *parts: Closure) -> Closure:
        self.compositions[run] = Composition(sign, parts)
        return run

    def part(self, run: Closure, start: int, field: str | None, target: Closure) -> Closure:
        """Let subclasses observe that `run` reads a field of `target`, in a path that starts at the token `start`.
        `field` is None for an index in brackets."""
        return run

    def binary(self, sign: str, left: Closure, right: Closure, position: int) -> Closure:
        """Return the closure of a binary operator."""
        return _binary(sign, left, right, position)

    # --- tokens

    def peek(self, *signs: str) -> bool:
        token = self.tokens[self.at]
        return token.kind == "sign" and token.value in signs

    def peek_word(self, word: str) -> bool:
        token = self.tokens[self.at]
        return token.kind == "name" and token.value == word

    def take(self) -> ExpressionToken:
        token = self.tokens[self.at]
        self.at += 1
        return token

    def expect(self, sign: str) -> ExpressionToken:
        token = self.take()
        if token.kind != "sign" or token.value != sign:
            raise self.unexpected(token, f"expected {sign!r}")
        return token

    def unexpected(self, token: ExpressionToken, expected: str) -> ExpressionError:
        found = "the end" if token.kind == "end" else repr(token.value)
        return ExpressionError(f"{expected}, found {found}", token.position, self.text)

    # --- Precedence levels

    def parse(self) -> Closure:
        token = self.tokens[0]
        if token.kind == "end":
            raise ExpressionError("the expression is empty", 0, self.text)
        if token.kind == "sign" and token.value in _COMPARISONS:
            self.take()
            self.begins_with_sign = True
            run = self.binary(token.value, _current_number, self.addition(), token.position)
        else:
            run = self.choice()
        rest = self.tokens[self.at]
        if rest.kind != "end":
            hint = " (comparisons do not chain; join them with &&)" if rest.value in _COMPARISONS else ""
            if rest.kind == "number" and rest.value[0] == "." and self.tokens[self.at - 1].kind != "number":
                field = _bracket_notation(self.text, rest.position + 1)
                hint = f"; write {field}, or {field.replace(chr(34), '')} for an element"
            raise ExpressionError(
                f"unexpected {rest.value!r} after the end of the expression{hint}", rest.position, self.text
            )
        return run

    def choice(self) -> Closure:
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise ExpressionError(
                f"the expression nests deeper than {DEPTH_MAX} levels",
                self.tokens[self.at].position,
                self.text,
            )
        condition = self.coalesce()
        if self.peek("?"):
            position = self.take().position
            first = self.choice()
            self.expect(":")
            second = self.choice()
            chosen = _choose(condition, first, second, position)
            condition = self.join(chosen, "?", condition, first, second)
        self.depth -= 1
        return condition

    def coalesce(self) -> Closure:
        run = self.any_of()
        while self.peek("??"):
            self.take()
            other = self.any_of()
            run = self.join(_coalesce(run, other), "??", run, other)
        return run

    def any_of(self) -> Closure:
        run = self.all_of()
        while self.peek("||") or self.peek_word("or"):
            position = self.take().position
            run = _logical(run, self.all_of(), position, stops_at=True)
        return run

    def all_of(self) -> Closure:
        run = self.negation()
        while self.peek("&&") or self.peek_word("and"):
            position = self.take().position
            run = _logical(run, self.negation(), position, stops_at=False)
        return run

    def negation(self) -> Closure:
        if self.peek("!") or self.peek_word("not"):
            position = self.take().position
            self.deeper(position)
            inner = self.negation()
            self.depth -= 1
            return _not(inner, position)
        return self.comparison()

    def comparison(self) -> Closure:
        left = self.addition()
        if self.peek(*_COMPARISONS) or self.peek_word("in"):
            token = self.take()
            return self.binary(token.value, left, self.addition(), token.position)
        return left

    def addition(self) -> Closure:
        run = self.product()
        while self.peek("+", "-"):
            token = self.take()
            other = self.product()
            run = self.join(self.binary(token.value, run, other, token.position), token.value, run, other)
        return run

    def product(self) -> Closure:
        run = self.unary()
        while self.peek("*", "/", "%"):
            token = self.take()
            run = self.binary(token.value, run, self.unary(), token.position)
        return run

    def unary(self) -> Closure:
        if self.peek("-", "+"):
            token = self.take()
            self.deeper(token.position)
            inner = self.unary()
            self.depth -= 1
            return _signed(inner, token.position, negative=token.value == "-")
        return self.power()

    def power(self) -> Closure:
        base = self.postfix()
        if self.peek("**"):
            token = self.take()
            self.deeper(token.position)
            exponent = self.unary()
            self.depth -= 1
            return self.binary("**", base, exponent, token.position)
        return base

    def deeper(self, position: int) -> None:
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise ExpressionError(f"the expression nests deeper than {DEPTH_MAX} levels", position, self.text)

    def postfix(self) -> Closure:
        start = self.at
        run = self.node_reference() or self.secret_reference() or self.primary()
        path_length = 0
        while self.peek(".", "?.", "["):
            path_length += 1
            if path_length > DEPTH_MAX:
                raise ExpressionError(
                    f"a path has more than {DEPTH_MAX} parts", self.tokens[start].position, self.text
                )
            token = self.take()
            if token.value == "[":
                index = self.choice()
                self.expect("]")
                run = self.part(_element(run, index, token.position), start, None, run)
                continue
            name = self.take()
            if name.kind != "name":
                raise self.unexpected(name, "expected the name of a field")
            if token.value == "." and self.peek("("):
                run = self.call(name, run, self.text_at(start, self.at - 2))
            else:
                hyphenated = None
                if (word := self.word_at(name)) != name.value:
                    hyphenated = word, _bracket_notation(self.text, name.position)
                    if path_length == 1:
                        self.non_identifier_fields.add((self.tokens[start].value, word))
                field = _field(run, name.value, name.position, hyphenated, optional=token.value == "?.")
                run = self.part(field, start, name.value, run)
        return run

    def word_at(self, name: ExpressionToken) -> str:
        """Return the name with any hyphenated continuation, because users mean `first-name` as one word."""
        found = _WORD.match(self.text, name.position)
        return found[0] if found else name.value

    def node_reference(self) -> Closure | None:
        """Parse `node.<id>` or `node["id"]`, and record the ID so that the planner can order the steps."""
        if not self.peek_word("node") or "node" in self.bound:
            return None
        after = self.tokens[self.at + 1]
        if after.kind == "number" and after.value[0] == ".":
            return self.number_as_id()
        if after.kind != "sign" or after.value not in (".", "["):
            return None
        position = self.take().position
        begin = self.take()
        if begin.value == ".":
            name = self.take()
            if name.kind not in ("name", "number"):
                raise self.unexpected(name, "expected the id of a step")
            step_id = name.value
            self.references.append(StepReference(step_id, begin.position, name.position + len(name.value)))
            if (word := self.word_at(name)) != step_id:
                self.non_identifier_fields.add(("node", word))
        else:
            name = self.take()
            if name.kind != "text":
                raise self.unexpected(name, 'expected the id of a step in quotes, as in node["a-b"]')
            step_id = _unquote(name, self.text)
            self.references.append(StepReference(step_id, name.position, name.position + len(name.value)))
            self.expect("]")
        self.nodes.add(step_id)
        return _node(step_id, position)

    def number_as_id(self) -> Closure:
        """Parse the invalid form `node.1`. The planner knows the steps, so it suggests the correct form."""
        position, start = self.take().position, self.tokens[self.at].position + 1
        found = _WORD.match(self.text, start)
        assert found is not None, "a digit stands there"
        while self.tokens[self.at].position < found.end() and self.tokens[self.at].kind != "end":
            self.take()
        self.nodes.add(found[0])
        self.non_identifier_fields.add(("node", found[0]))
        return _node(found[0], position)

    def secret_reference(self) -> Closure | None:
        """Parse `secrets.<name>`, and record the name so that the runner is given that secret."""
        if not self.peek_word("secrets") or "secrets" in self.bound:
            return None
        position = self.take().position
        self.expect(".")
        name = self.take()
        if name.kind != "name":
            raise self.unexpected(name, "expected the name of a secret")
        self.secrets.add(name.value)
        return _secret(name.value, position, self.fields_ahead())

    def fields_ahead(self) -> list[str]:
        """Return the literal field names of the path that follows, without consuming tokens."""
        found, at = [], self.at
        while len(ahead := self.tokens[at : at + 3]) == 3 and ahead[0].kind == "sign":
            sign, name, after = ahead
            is_field = sign.value in (".", "?.") and name.kind == "name" and after.value != "("
            if not is_field and (sign.value, name.kind, after.value) != ("[", "text", "]"):
                break
            found.append(name.value if is_field else _unquote(name, self.text))
            at += 2 if is_field else 3
        return found

    def primary(self) -> Closure:
        token = self.take()
        if token.kind == "number":
            return _number(token.value.replace("_", ""))
        if token.kind == "text":
            return self.join(_constant(_unquote(token, self.text)), "text")
        if token.kind == "name":
            if token.value in _KEYWORD_VALUES:
                return _constant(_KEYWORD_VALUES[token.value])
            if self.peek("("):
                return self.call(token, None)
            if token.value not in self.bound:
                self.free_names.add(token.value)
                self.free_at.append(self.at - 1)
            return _name(token.value, token.position, self.text)
        if token.value == "(":
            run = self.choice()
            self.expect(")")
            return run
        if token.value == "[":
            return self.array()
        if token.value == "{":
            return self.object()
        raise self.unexpected(token, "expected a value")

    def array(self) -> Closure:
        items: list[Closure] = []
        while not self.peek("]"):
            items.append(self.choice())
            if not self.peek("]"):
                self.expect(",")
        self.take()
        return lambda scope: [item(scope) for item in items]

    def object(self) -> Closure:
        entries: list[tuple[str, Closure]] = []
        while not self.peek("}"):
            key = self.take()
            if key.kind not in ("name", "text"):
                raise self.unexpected(key, "expected a key")
            self.expect(":")
            entries.append((_unquote(key, self.text) if key.kind == "text" else key.value, self.choice()))
            if not self.peek("}"):
                self.expect(",")
        self.take()
        return lambda scope: {key: run(scope) for key, run in entries}

    # --- calls

    def call(
        self, name: ExpressionToken, receiver: Closure | None, receiver_text: str | None = None
    ) -> Closure:
        self.expect("(")
        arguments: list[Closure | LambdaFunction] = [] if receiver is None else [receiver]
        texts = [receiver_text] * len(arguments)
        while not self.peek(")"):
            start = self.at
            arguments.append(self.argument())
            texts.append(self.text_at(start, self.at))
            if not self.peek(")"):
                self.expect(",")
        self.take()
        self.calls.add(FunctionCall(name.value, tuple(texts)))
        for argument in arguments:
            if isinstance(argument, LambdaFunction) and name.value in FUNCTIONS:
                self.unfilled.update(argument.parameters[FUNCTIONS[name.value].lambda_arity :])
        try:
            return bind_call(name.value, arguments, name.position)
        except ExpressionError as error:
            raise ExpressionError(error.reason, name.position, self.text) from None

    def text_at(self, start: int, end: int) -> str | None:
        """Return the string if the token range is a single string literal, else None."""
        token = self.tokens[start]
        return _unquote(token, self.text) if token.kind == "text" and end == start + 1 else None

    def argument(self) -> Closure | LambdaFunction:
        parameters = self.parameters()
        if parameters is None:
            return self.choice()
        self.bound.extend(parameters)
        start = self.at
        body = self.choice()
        del self.bound[len(self.bound) - len(parameters) :]
        return LambdaFunction(parameters, body, self.at - start)

    def parameters(self) -> tuple[str, ...] | None:
        """Parse the lambda parameters `x =>` or `(x, i) =>`, or return None if there are none here."""
        at = self.at
        names: list[str] = []
        if self.tokens[at].kind == "name":
            names.append(self.tokens[at].value)
            at += 1
        elif self.peek("("):
            at += 1
            while self.tokens[at].kind == "name":
                names.append(self.tokens[at].value)
                at += 1
                if self.tokens[at].value != ",":
                    break
                at += 1
            if self.tokens[at].value != ")":
                return None
            at += 1
        if not names or self.tokens[at].value != "=>" or self.tokens[at].kind != "sign":
            return None
        self.at = at + 1
        return tuple(names)


_KEYWORD_VALUES: dict[str, Value] = {"true": True, "false": False, "null": None}


def _unquote(token: ExpressionToken, text: str) -> str:
    def replace(match: re.Match[str]) -> str:
        code = match.group(1)
        if len(code) == 5:
            return chr(int(code[1:], 16))
        if code not in _ESCAPES:
            raise ExpressionError(
                f"unknown escape \\{code} in a text", token.position + match.start() + 1, text
            )
        return _ESCAPES[code]

    inner = token.value[1:-1]
    if "\\" not in inner:
        return inner
    unescaped = _ESCAPE.sub(replace, inner)
    # Join surrogate pairs into one character, and replace lone surrogates.
    return unescaped.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


# --- closures ---------------------------------------------------------------------------------------------


def _constant(value: Value) -> Closure:
    return lambda _scope: value


def _number(text: str) -> Closure:
    rounded, exact = float(text), parse_big_integer(text)
    if exact is None:
        return lambda _scope: rounded
    return lambda _scope: rounded if emulate_release_0_1.get() else exact


def _name(name: str, position: int, text: str) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            return scope.names[name]
        except KeyError:
            current = scope.current
            if type(current) is dict and name in current:
                return current[name]
            known = list(scope.names)
            raise MissingValue(
                lambda: (
                    "unknown name "
                    f"{name!r}{_hyphen_hint(text, position, current) or _unknown_name_hint(known, current, name)}"
                ),
                position,
            ) from None

    return run


def _hyphen_hint(text: str, position: int, current: Value) -> str:
    """Return a hint about bracket notation if the name at this position is part of a hyphenated field."""
    start = position
    while start and (text[start - 1].isalnum() or text[start - 1] in "_$-"):
        start -= 1
    found = _WORD.match(text, start)
    if found is None or "-" not in found[0]:
        return ""
    if start and text[start - 1] == ".":
        return f"; a field with a hyphen is written {_bracket_notation(text, position)}"
    is_field = type(current) is dict and found[0] in current
    return f'; the field {found[0]!r} is written input["{found[0]}"]' if is_field else ""


def _unknown_name_hint(names: list[str], current: Value, name: str) -> str:
    if name == "node":
        return "; name a step after it, as in node.total"
    fields = current if type(current) is dict else ()
    suggestions = get_close_matches(name, [*names, "node", *fields], n=1)
    return (
        f"; did you mean {suggestions[0]!r}?"
        if suggestions
        else f"; known here: {', '.join(sorted(names)[:12])}"
    )


def _node(step_id: str, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            return scope.nodes[step_id]
        except KeyError:
            raise MissingValue(
                f"step {step_id!r} has no result (it did not run before this one)", position
            ) from None

    return run


def _secret(name: str, position: int, fields: list[str]) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        if scope.secrets is None:
            text = f"secrets.{name}: secrets are kept by nodes, and are not to be had here"
            raise ExpressionError(text, position)
        if name not in scope.secrets:  # not Missing: `??` must not hide it
            text = f"there is no secret {name!r}: `thaiyyal-node secret set {name}` keeps one"
            raise ExpressionError(text, position)
        if isinstance(scope.secrets, SampleSecrets):
            return scope.secrets.with_fields(name, fields)
        return scope.secrets[name]

    return run


def _current_number(scope: ExpressionScope) -> Value:
    """Return the implicit left operand of a condition such as `> 5`: the current value, unwrapped from
    `value` fields.
    """
    value = scope.current
    while type(value) is dict and "value" in value:
        value = value["value"]
    return value


def _field(
    target: Closure, name: str, position: int, hyphenated: tuple[str, str] | None, *, optional: bool
) -> Closure:
    """Build the closure for a field access.

    If the name starts a longer word, `hyphenated` holds that word and its bracket notation, for the error message.
    """

    def run(scope: ExpressionScope) -> Value:
        value = target(scope)
        try:
            return value[name]
        except (KeyError, TypeError, IndexError, AttributeError):
            if name == "length" and (isinstance(value, list) or type(value) is str):
                return float(len(value))
            plain = value if isinstance(value, (dict, list)) else operators.to_plain_value(value)
            if type(plain) is dict and name in plain:
                return plain[name]
            if type(value) is Bytes and name in operators.FIELDS_OF_BYTES:
                return operators.FIELDS_OF_BYTES[name](value)
            raise MissingValue(lambda: _no_field(value, name, hyphenated), position) from None

    if not optional:
        return run

    def run_optional(scope: ExpressionScope) -> Value:
        try:
            return run(scope)
        except MissingValue:
            return None

    return run_optional


def _no_field(value: Value, name: str, hyphenated: tuple[str, str] | None = None) -> str:
    if type(value) is dict:
        if hyphenated is not None and hyphenated[0] in value:
            return f"no field {name!r} in the object; the field {hyphenated[0]!r} is written {hyphenated[1]}"
        fields = ", ".join(sorted(map(str, value))[:12])
        return f"no field {name!r} in the object ({'its fields: ' + fields if fields else 'it has none'})"
    return f"no field {name!r}: this is {_with_article(operators.kind_name(value))}, not an object"


def _with_article(kind: str) -> str:
    return kind if kind == "null" else ("an " if kind[0] in "aeiou" else "a ") + kind


def _element(target: Closure, index: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        value, key = target(scope), index(scope)
        if not isinstance(value, (list, dict, str)):
            value = operators.to_plain_value(value)
        if isinstance(value, list) or type(value) is str:
            at = _index(key, position)
            if -len(value) <= at < len(value):
                return value[at]
            raise MissingValue(
                f"no element {at}: the {operators.kind_name(value)} has {len(value)}", position
            )
        if type(value) is dict:
            if type(key) is not str:
                raise ExpressionError(
                    f"a key of an object is a text, got {operators.kind_name(key)}", position
                )
            if key in value:
                return value[key]
            raise MissingValue(lambda: _no_field(value, key), position)
        raise MissingValue(f"{_with_article(operators.kind_name(value))} has no elements", position)

    return run


def _index(key: Value, position: int) -> int:
    if type(key) in (float, int, Int64) and key == key and abs(key) < 1e15 and key == int(key):
        return int(key)
    raise ExpressionError(
        f"an index is a whole number, got {operators.scalar_text(key) or operators.kind_name(key)}", position
    )


def _choose(condition: Closure, first: Closure, second: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        chosen = condition(scope)
        if chosen is True:
            return first(scope)
        if chosen is False:
            return second(scope)
        raise ExpressionError(f"? needs true or false before it, got {operators.kind_name(chosen)}", position)

    return run


def _coalesce(first: Closure, second: Closure) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            value = first(scope)
        except MissingValue:
            return second(scope)
        return second(scope) if value is None else value

    return run


def _logical(left: Closure, right: Closure, position: int, *, stops_at: bool) -> Closure:
    sign = "||" if stops_at else "&&"

    def run(scope: ExpressionScope) -> Value:
        value = left(scope)
        if value is stops_at:
            return value
        if value is not True and value is not False:
            raise ExpressionError(f"{sign} needs true or false, got {operators.kind_name(value)}", position)
        value = right(scope)
        if value is not True and value is not False:
            raise ExpressionError(f"{sign} needs true or false, got {operators.kind_name(value)}", position)
        return value

    return run


def _not(inner: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        value = inner(scope)
        if value is True:
            return False
        if value is False:
            return True
        raise ExpressionError(f"! needs true or false, got {operators.kind_name(value)}", position)

    return run


def _signed(inner: Closure, position: int, *, negative: bool) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            value = inner(scope)
            if negative:
                return operators.negative(value)
            return value if type(value) is int else operators.number(value, "+")
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run


def _with_position(error: ExpressionError, position: int) -> ExpressionError:
    return error if error.position is not None else type(error)(error.reason, position)


_OPERATIONS: dict[str, Callable[[Value, Value], Value]] = {
    "+": operators.add,
    "-": operators.subtract,
    "*": operators.multiply,
    "/": operators.divide,
    "%": operators.remainder,
    "**": operators.power,
    "<": operators.less,
    "<=": operators.less_or_equal,
    ">": lambda left, right: operators.less(right, left),
    ">=": lambda left, right: operators.less_or_equal(right, left),
    "==": operators.equal,
    "!=": lambda left, right: not operators.equal(left, right),
    "in": operators.contains,
}


def _binary(sign: str, left: Closure, right: Closure, position: int) -> Closure:
    if sign in _FAST:
        return _FAST[sign](left, right, position)
    if sign in _FLOAT_COMPARISONS:
        return _fast_compare(sign, left, right, position)
    if sign == "in":
        return lambda scope: _apply_checked(sign, left(scope), right(scope), scope, position)
    operation = _OPERATIONS[sign]

    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        try:
            if scope.work_left is not None:
                scope.charge_work(first, second)
            return operation(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run


def _apply_checked(sign: str, first: Value, second: Value, scope: ExpressionScope, position: int) -> Value:
    """Apply an operator, and record a warning if it treats a numeric string as text."""
    try:
        if scope.work_left is not None:
            scope.charge_work(first, second)
        result = _OPERATIONS[sign](first, second)
    except ExpressionError as error:
        raise _with_position(error, position) from None
    needs_check = not result if sign == "in" else (type(first) is str or type(second) is str)
    if needs_check:
        OPERATOR_CHECKS[sign](scope.warnings, first, second)
    return result


# Comparisons, sums and products of two floats are the body of most filters and maps, so they have their own closures
# (0.25 us less per element than the general one; benchmarks/language.py). They skip `charge_work` only for `>` and `*`,
# because all replicas must count the work of a policy key in the same way.


def _fast_greater(left: Closure, right: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is float and type(second) is float:
            return first > second
        return _apply_checked(">", first, second, scope, position)

    return run


_FLOAT_COMPARISONS = {
    "<": operator.lt,
    "<=": operator.le,
    ">=": operator.ge,
    "==": operator.eq,
    "!=": operator.ne,
}


def _fast_compare(sign: str, left: Closure, right: Closure, position: int) -> Closure:
    compare = _FLOAT_COMPARISONS[sign]
    unchecked = (float, str) if sign in ("==", "!=") else (float,)

    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is type(second) and type(first) in unchecked and scope.work_left is None:
            return compare(first, second)
        return _apply_checked(sign, first, second, scope, position)

    return run


def _fast_add(left: Closure, right: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        try:
            if scope.work_left is not None:
                scope.charge_work(first, second)
            if (
                type(first) is float
                and type(second) is float
                and -_EXACT < (total := first + second) < _EXACT
            ):
                return total
            result = operators.add(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None
        if type(result) is str:
            check_addition(scope.warnings, first, second)
        return result

    return run


_EXACT = float(INTEGER_EXACT_MAX)


def _fast_multiply(left: Closure, right: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is float and type(second) is float:
            result = first * second
            if -_EXACT < result < _EXACT:
                return result
        try:
            return operators.multiply(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run


_FAST: dict[str, Callable[[Closure, Closure, int], Closure]] = {
    ">": _fast_greater,
    "+": _fast_add,
    "*": _fast_multiply,
}
