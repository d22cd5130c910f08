"""The scope, limits and errors of expression evaluation."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime

from node.language.runtime.signed_links import SignedLinkFactory
from node.language.values import Bytes, Value

CALLS_MAX = 1_000_000
"""The most lambda calls in one evaluation. This limits the run time of nested iteration."""
TEXT_LENGTH_MAX = 4 * 1024 * 1024
"""The longest string that an expression may build. This stops repeated doubling before memory runs out."""
LIST_LENGTH_MAX = 1_000_000
"""The longest array that an expression may build, to limit memory use."""
WEIGHED_DEPTH_MAX = 100
"""The deepest value allowed under a work limit. Python's own recursion limit varies between versions."""
_ABSENT = object()
_TOO_MUCH = "the expression is too much work here"

emulate_release_0_1: ContextVar[bool] = ContextVar("level2.as_before", default=False)
"""If true, functions behave exactly as in release 0.1.0, including its bugs.

Policy keys are computed while the log is applied, and a log of that release must give the same state (ADR 0011).
"""
parses_json_as_0_23: ContextVar[bool] = ContextVar("level2.parses_json_as_0_23", default=False)
"""If true, `parseJson` gives the values of release 0.23.0. See `keeping_parsed_json`."""
_tolerates_mistakes: ContextVar[bool] = ContextVar("level2.tolerates_mistakes", default=False)


class ExpressionError(ValueError):
    """An expression cannot be parsed or evaluated. `position` is a 0-based character offset, or None.

    An expensive message may be passed as a function. It is called only if the message is read, which does not happen
    when `??` handles the error.
    """

    def __init__(self, message: str | Callable[[], str], position: int | None = None, text: str = "") -> None:
        super().__init__(message)
        self._message = message
        self.position = position
        self.text = text

    @property
    def reason(self) -> str:
        """Return the message without the position."""
        return self._message if isinstance(self._message, str) else self._message()

    def __str__(self) -> str:
        if self.position is None:
            return self.reason
        shown = self.text if len(self.text) <= 120 else self.text[:117] + "..."
        return f"{self.reason} (at character {self.position + 1} of: {shown})"


class MissingValue(ExpressionError):
    """A name, field or element does not exist. `??` and `?.` treat this as null."""


def reject_mistake(message: str) -> None:
    """Raise `ExpressionError` for an operation that has a result, but probably not the intended one."""
    if not _tolerates_mistakes.get():
        raise ExpressionError(message)


@contextmanager
def tolerating_mistakes() -> Iterator[None]:
    """Disable `reject_mistake`, so that expressions give the same values as in release 0.23.0.

    This is for values that replicas of different releases must agree on, and for recomputing recorded values.
    """
    token = _tolerates_mistakes.set(True)
    try:
        yield
    finally:
        _tolerates_mistakes.reset(token)


@contextmanager
def keeping_parsed_json() -> Iterator[None]:
    """Make `parseJson` behave as in release 0.23.0, for policy keys and data subjects, which must never change."""
    token = parses_json_as_0_23.set(True)
    try:
        yield
    finally:
        parses_json_as_0_23.reset(token)


def _no_clock() -> datetime:
    raise ExpressionError("now() is not available here")


def _no_link(name: str, to: str = "", /) -> str:
    raise ExpressionError(
        "signed links are not available here; only a node can create them, for a step of an execution"
    )


class SampleSecrets(dict[str, str]):
    """Placeholder secrets for evaluation outside a real run. Every secret exists and has the value `***`."""

    def __contains__(self, name: object) -> bool:
        return True

    def __missing__(self, name: str) -> str:
        return "***"

    def with_fields(self, name: str, fields: Sequence[str]) -> Value:
        """Return a placeholder with the given nested fields, because a secret in an external store may have any."""
        value: Value = self.field(name, fields)
        for field in reversed(fields):
            value = {field: value}
        return value

    def field(self, name: str, fields: Sequence[str]) -> str:
        """Return the placeholder at the end of a field path."""
        return self[name]


def step_secret_key(name: str, step_id: str) -> str:
    """Return a task's key for a step-specific secret, used when a store gives its steps different values."""
    return f"{name} of {step_id}"


def secrets_of(step_id: str, secrets: Mapping[str, Value]) -> dict[str, Value]:
    """Return a task's secrets as one of its steps sees them."""
    return {name: secrets.get(step_secret_key(name, step_id), value) for name, value in secrets.items()}


FilledTexts = dict[str, list[tuple[str | None, Value]]]
"""The pieces of each template, by its source: an expression with its value, or None with a literal text."""


class ExpressionScope:
    """The names and limits of one expression evaluation.

    - `names`: `input`, `item`, `inputs` and the other top-level names.
    - `current`: the current value. A bare name that is not in `names` is one of its fields.
    - `nodes`: the results of finished steps, for `node.<id>`.
    - `secrets`: the secrets that this step may read, or None if secrets are unavailable.
    - `link`: creates the signed link for a signal.
    - `calls_left`: the remaining number of lambda calls.
    - `work_left`: the remaining budget of processed elements and lambda body tokens, or None for no limit.
    """

    __slots__ = (
        "calls_left",
        "current",
        "link",
        "names",
        "nodes",
        "now",
        "secrets",
        "texts",
        "work_left",
    )

    def __init__(
        self,
        names: dict[str, Value],
        *,
        current: Value = None,
        nodes: Mapping[str, Value] | None = None,
        now: Callable[[], datetime] = _no_clock,
        secrets: Mapping[str, Value] | None = None,
        link: SignedLinkFactory | None = None,
    ) -> None:
        self.names = names
        self.current = current
        self.nodes = nodes if nodes is not None else {}
        self.now = now
        self.secrets = secrets
        self.link: SignedLinkFactory = link or _no_link
        self.calls_left = CALLS_MAX
        self.work_left: int | None = None
        self.texts: FilledTexts | None = None  # If it is set, each filled-in template is recorded here.

    def check_call(self, size: int) -> None:
        """Enforce the limits for a lambda call that was just counted. The lambda's body has `size` tokens."""
        if self.calls_left < 0:
            raise ExpressionError("the expression runs too many function bodies; split the work")
        if self.work_left is not None:
            self.work_left -= size
            if self.work_left < 0:
                raise ExpressionError(_TOO_MUCH)

    def charge_work(self, *values: Value) -> None:
        """Deduct the deep size of the values from `work_left`. Raises `ExpressionError` if it runs out."""
        left = (self.work_left or 0) - 1
        level: list[Value] = list(values)
        for _ in range(WEIGHED_DEPTH_MAX):
            inner: list[Value] = []
            for value in level:
                if type(value) is str:
                    left -= len(value) // 1000
                elif type(value) is Bytes:
                    left -= len(value.data) // 1000
                elif isinstance(value, (list, dict)):
                    left -= len(value)
                if left < 0:
                    raise ExpressionError(_TOO_MUCH)
                if isinstance(value, (list, dict)):
                    inner.extend(value.values() if isinstance(value, dict) else value)
            if not inner:
                self.work_left = left
                return
            level = inner
        raise ExpressionError(f"a value nests deeper than {WEIGHED_DEPTH_MAX} levels")


Closure = Callable[[ExpressionScope], Value]


class LambdaFunction:
    """A lambda `(x, i) => body` that is passed to a function such as `map`. `size` is the token count of `body`."""

    __slots__ = ("body", "parameters", "size")

    def __init__(self, parameters: tuple[str, ...], body: Closure, size: int) -> None:
        self.parameters = parameters
        self.body = body
        self.size = size

    def caller(self, scope: ExpressionScope) -> Callable[..., Value]:
        """Return a Python callable for the lambda, which takes one to three values.

        A call leaves its parameters in `scope.names`. The caller must restore those names after the last call.
        """
        names, body, size = scope.names, self.body, self.size
        first, second, third = (*self.parameters, "", "")[:3]

        def call(one: Value, two: Value = _ABSENT, three: Value = _ABSENT) -> Value:
            scope.calls_left -= 1
            if scope.calls_left < 0 or scope.work_left is not None:
                scope.check_call(size)
            names[first] = one
            if second and two is not _ABSENT:
                names[second] = two
                if third and three is not _ABSENT:
                    names[third] = three
            return body(scope)

        return call
