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

from collections.abc import Collection, Mapping
from functools import cached_property, lru_cache
from types import MappingProxyType
from typing import NamedTuple

from node.language.v2.expressions import operators
from node.language.v2.expressions.numeric_strings import is_text_literal
from node.language.v2.expressions.scope import Closure, ExpressionError, ExpressionScope, LambdaFunction
from node.language.v2.expressions.tokens import WORD, ExpressionToken, bracket_notation, tokenize, unquote
from node.language.v2.expressions.typed_strings import is_boolean_text
from node.language.values import Value
lazy from node.language.v2.expressions import closures
lazy from node.language.v2.expressions.functions import FUNCTIONS, FunctionCall, bind_call

TEXT_MAX = 10_000
"""The maximum length of an expression, in characters."""
DEPTH_MAX = 64
"""The maximum nesting depth, which keeps parsing and evaluation far below Python's recursion limit."""
CACHE_MAX = 4096
"""The size of the LRU cache of compiled expressions."""
_COMPARISONS = ("==", "!=", "<=", ">=", "<", ">")
_KEYWORD_VALUES: dict[str, Value] = {"true": True, "false": False, "null": None}


class StepReference(NamedTuple):
    """The span where an expression names a step: `.total` in `node.total`, or `"my-step"` in `node["my-step"]`."""

    step_id: str
    start: int
    end: int


class Composition(NamedTuple):
    """The operator and operands of a subexpression: `+`, `?` (a condition and two branches) or `??`.

    A string literal has the sign `text` and no parts, and `null`, `[]` and `{}` have the sign `empty`. Any other object
    literal has the sign `{`, and its keys and values alternate. `is_text` means that the value is text on purpose.
    """

    sign: str
    parts: tuple[Closure, ...] = ()
    is_text: bool = False


class CompiledExpression(NamedTuple):
    """A compiled expression, with the results of its static analysis.

    - `nodes`: the step IDs that it reads as `node.<id>`.
    - `names`: its other free names.
    - `secrets`: the names that it reads as `secrets.<name>`.
    - `begins_with_sign`: whether it compares the current value, as `> 5` does.
    - `non_identifier_fields`: pairs such as (`node`, `my-step`) for `node.my-step`.
    - `compositions`: how its subexpressions combine into strings.
    - `unfilled`: lambda parameters that receive no value, and so resolve in the outer scope.
    - `exposed_secrets`: the `secrets` that it reads anywhere other than directly as the key of `hmac`.
    - `is_text`: whether its value is text on purpose, like that of `string(zip)`.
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
    exposed_secrets: frozenset[str] = frozenset()
    is_text: bool = False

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
        frozenset(parser.exposed_secrets.values()),
        run in parser.texts,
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
            field = StepReference(unquote(name, text), name.position, end)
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


class ExpressionParser:
    """A recursive descent parser. Each rule returns the closure for the text that it parsed."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens = tokenize(text)
        self.at = 0
        self.depth = 0
        self.nodes: set[str] = set()
        self.references: list[StepReference] = []
        self.secrets: set[str] = set()
        self.exposed_secrets: dict[int, str] = {}  # By the token index of the word `secrets`.
        self.free_names: set[str] = set()
        self.free_at: list[int] = []  # The token indexes of the free names.
        self.bound: list[str] = []  # The parameters of the enclosing lambdas.
        self.begins_with_sign = False
        self.calls: set[FunctionCall] = set()
        self.non_identifier_fields: set[tuple[str, str]] = set()
        self.compositions: dict[Closure, Composition] = {}
        self.unfilled: set[str] = set()
        # The subexpressions that are text on purpose, or arrays of such text. See `numeric_strings.py`.
        self.texts: set[Closure] = set()

    def join(self, run: Closure, sign: str, *parts: Closure) -> Closure:
        if (sign == "+" and not self.texts.isdisjoint(parts)) or (
            sign in ("?", "??") and self.texts.issuperset(parts[-2:])
        ):
            self.texts.add(run)
        self.compositions[run] = Composition(sign, parts, run in self.texts)
        return run

    def orders_as_text(self, operand: Closure | LambdaFunction) -> bool:
        """Return whether an operand asks for alphabetical order. A literal, as in `price > '0'`, does not."""
        run = operand.body if isinstance(operand, LambdaFunction) else operand
        return run in self.texts and (run not in self.compositions or self.compositions[run].sign != "text")

    @cached_property
    def tests_both_booleans(self) -> bool:
        """Return whether the expression provides for a boolean and its text, as `x == true || x == "true"` does."""
        tests: dict[tuple[str, str], set[str]] = {}
        for name, sign, value in zip(self.tokens, self.tokens[1:], self.tokens[2:], strict=False):
            if sign.value in ("==", "!=") and is_boolean_text(word := value.value.strip("\"'")):
                tests.setdefault((name.value, word.lower()), set()).add(value.kind)
        return any(len(kinds) > 1 for kinds in tests.values())

    def part(self, run: Closure, start: int, field: str | None, target: Closure) -> Closure:
        """Let subclasses observe that `run` reads a field of `target`, in a path that starts at the token `start`.
        `field` is None for an index in brackets."""
        return run

    def binary(self, sign: str, left: Closure, right: Closure, position: int) -> Closure:
        """Return the closure of a binary operator."""
        if sign in ("==", "!="):
            is_text = self.tests_both_booleans
        else:
            is_text = any(
                each in self.texts if sign == "+" else self.orders_as_text(each) for each in (left, right)
            )
        return closures.binary(sign, left, right, position, is_text=is_text)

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
            run = self.binary(token.value, closures.current_number, self.addition(), token.position)
        else:
            run = self.choice()
        rest = self.tokens[self.at]
        if rest.kind != "end":
            hint = " (comparisons do not chain; join them with &&)" if rest.value in _COMPARISONS else ""
            if rest.kind == "number" and rest.value[0] == "." and self.tokens[self.at - 1].kind != "number":
                field = bracket_notation(self.text, rest.position + 1)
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
            chosen = closures.choose(condition, first, second, position)
            condition = self.join(chosen, "?", condition, first, second)
        self.depth -= 1
        return condition

    def coalesce(self) -> Closure:
        run = self.any_of()
        while self.peek("??"):
            self.take()
            other = self.any_of()
            run = self.join(closures.coalesce(run, other), "??", run, other)
        return run

    def any_of(self) -> Closure:
        run = self.all_of()
        while self.peek("||") or self.peek_word("or"):
            position = self.take().position
            run = closures.logical(run, self.all_of(), position, stops_at=True)
        return run

    def all_of(self) -> Closure:
        run = self.negation()
        while self.peek("&&") or self.peek_word("and"):
            position = self.take().position
            run = closures.logical(run, self.negation(), position, stops_at=False)
        return run

    def negation(self) -> Closure:
        if self.peek("!") or self.peek_word("not"):
            position = self.take().position
            self.deeper(position)
            inner = self.negation()
            self.depth -= 1
            return closures.negation(inner, position)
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
            return closures.signed(inner, token.position, negative=token.value == "-")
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
                run = self.part(closures.element(run, index, token.position), start, None, run)
                continue
            name = self.take()
            if name.kind != "name":
                raise self.unexpected(name, "expected the name of a field")
            if token.value == "." and self.peek("("):
                run = self.call(name, run, self.text_at(start, self.at - 2))
            else:
                hyphenated = None
                if (word := self.word_at(name)) != name.value:
                    hyphenated = word, bracket_notation(self.text, name.position)
                    if path_length == 1:
                        self.non_identifier_fields.add((self.tokens[start].value, word))
                field = closures.field(
                    run, name.value, name.position, hyphenated, optional=token.value == "?."
                )
                run = self.part(field, start, name.value, run)
        return run

    def word_at(self, name: ExpressionToken) -> str:
        """Return the name with any hyphenated continuation, because users mean `first-name` as one word."""
        found = WORD.match(self.text, name.position)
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
            step_id = unquote(name, self.text)
            self.references.append(StepReference(step_id, name.position, name.position + len(name.value)))
            self.expect("]")
        self.nodes.add(step_id)
        return closures.step_result(step_id, position)

    def number_as_id(self) -> Closure:
        """Parse the invalid form `node.1`. The planner knows the steps, so it suggests the correct form."""
        position, start = self.take().position, self.tokens[self.at].position + 1
        found = WORD.match(self.text, start)
        assert found is not None, "a digit stands there"
        while self.tokens[self.at].position < found.end() and self.tokens[self.at].kind != "end":
            self.take()
        self.nodes.add(found[0])
        self.non_identifier_fields.add(("node", found[0]))
        return closures.step_result(found[0], position)

    def secret_reference(self) -> Closure | None:
        """Parse `secrets.<name>`, and record the name so that the runner is given that secret."""
        if not self.peek_word("secrets") or "secrets" in self.bound:
            return None
        start, position = self.at, self.take().position
        self.expect(".")
        name = self.take()
        if name.kind != "name":
            raise self.unexpected(name, "expected the name of a secret")
        self.exposed_secrets[start] = name.value
        self.secrets.add(name.value)
        return closures.secret(name.value, position, self.fields_ahead())

    def fields_ahead(self) -> list[str]:
        """Return the literal field names of the path that follows, without consuming tokens."""
        found, at = [], self.at
        while len(ahead := self.tokens[at : at + 3]) == 3 and ahead[0].kind == "sign":
            sign, name, after = ahead
            is_field = sign.value in (".", "?.") and name.kind == "name" and after.value != "("
            if not is_field and (sign.value, name.kind, after.value) != ("[", "text", "]"):
                break
            found.append(name.value if is_field else unquote(name, self.text))
            at += 2 if is_field else 3
        return found

    def primary(self) -> Closure:
        token = self.take()
        if token.kind == "number":
            return closures.number(token.value.replace("_", ""))
        if token.kind == "text":
            run = closures.constant(literal := unquote(token, self.text))
            if is_text_literal(literal):
                self.texts.add(run)
            return self.join(run, "text")
        if token.kind == "name":
            if token.value in _KEYWORD_VALUES:
                run = closures.constant(_KEYWORD_VALUES[token.value])
                return self.join(run, "empty") if token.value == "null" else run
            if self.peek("("):
                return self.call(token, None)
            if token.value not in self.bound:
                self.free_names.add(token.value)
                self.free_at.append(self.at - 1)
            return closures.name_lookup(token.value, token.position, self.text)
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
        if not items:
            return self.join(lambda _scope: [], "empty")
        if all(item in self.compositions and self.compositions[item].sign == "text" for item in items):
            texts = [item(ExpressionScope({})) for item in items]
            return lambda _scope: texts.copy()
        return lambda scope: [item(scope) for item in items]

    def object(self) -> Closure:
        entries: list[tuple[str, Closure]] = []
        while not self.peek("}"):
            key = self.take()
            if key.kind not in ("name", "text"):
                raise self.unexpected(key, "expected a key")
            self.expect(":")
            entries.append((unquote(key, self.text) if key.kind == "text" else key.value, self.choice()))
            if not self.peek("}"):
                self.expect(",")
        self.take()
        parts = [part for key, run in entries for part in (closures.constant(key), run)]
        return self.join(
            lambda scope: {key: run(scope) for key, run in entries}, "{" if entries else "empty", *parts
        )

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
            is_key = name.value == "hmac" and len(arguments) == 1
            if is_key and all(sign.value == "." for sign in self.tokens[start + 1 : self.at : 2]):
                self.exposed_secrets.pop(start, None)
            if not self.peek(")"):
                self.expect(",")
        self.take()
        self.calls.add(call := FunctionCall(name.value, tuple(texts)))
        for argument in arguments:
            if isinstance(argument, LambdaFunction) and name.value in FUNCTIONS:
                self.unfilled.update(argument.parameters[FUNCTIONS[name.value].lambda_arity :])
        orders_text = any(map(self.orders_as_text, arguments))
        try:
            run = bind_call(name.value, arguments, name.position, orders_text=orders_text)
        except ExpressionError as error:
            raise ExpressionError(error.reason, name.position, self.text) from None
        if call.gives_text() or (name.value == "map" and self.orders_as_text(arguments[-1])):
            self.texts.add(run)
        return run

    def text_at(self, start: int, end: int) -> str | None:
        """Return the string if the token range is a single string literal, else None."""
        token = self.tokens[start]
        return unquote(token, self.text) if token.kind == "text" and end == start + 1 else None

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
