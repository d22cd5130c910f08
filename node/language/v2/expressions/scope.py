"""What an expression sees while it is evaluated, and how an evaluation fails."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from datetime import datetime

from node.language.runtime.signed_links import SignedLinkFactory
from node.language.values import Bytes, Value

CALLS_MAX = 1_000_000
"""Function bodies (`x => …`) that one evaluation may run: bounds time where lists are nested in lists."""
TEXT_LENGTH_MAX = 4 * 1024 * 1024
"""Characters of a text that an expression may build: stops doubling in a loop long before memory ends."""
LIST_LENGTH_MAX = 1_000_000
"""Elements of an array that an expression may build, for the same reason."""
WEIGHED_DEPTH_MAX = 100
"""Levels of a value where work is bounded: how deep Python itself gets differs from version to version."""
_TOO_MUCH = "the expression is too much work here"

emulate_release_0_1: ContextVar[bool] = ContextVar("level2.as_before", default=False)
"""True: functions answer as release 0.1.0 does, where it was wrong too. Some keys of policies are computed by all
replicas, of whatever version, and must be the same (ADR 0011)."""
emulate_release_0_2: ContextVar[bool] = ContextVar("level2.as_in_0_2", default=False)
"""True: as release 0.2.0 does, for the same reason."""


class ExpressionError(ValueError):
    """An expression that cannot be read or evaluated. `position` counts characters from 0; None: unknown.

    A message that takes time may be a function: it is asked when somebody reads the text, which after `??` nobody does.
    """

    def __init__(self, message: str | Callable[[], str], position: int | None = None, text: str = "") -> None:
        super().__init__(message)
        self._message = message
        self.position = position
        self.text = text

    @property
    def reason(self) -> str:
        """The message without its place."""
        return self._message if isinstance(self._message, str) else self._message()

    def __str__(self) -> str:
        if self.position is None:
            return self.reason
        shown = self.text if len(self.text) <= 120 else self.text[:117] + "..."
        return f"{self.reason} (at character {self.position + 1} of: {shown})"


class MissingValue(ExpressionError):
    """A name, field or element that is not there; `??` and `?.` turn it into null."""


def _no_clock() -> datetime:
    raise ExpressionError("now() is not available here")


def _no_link(name: str, to: str = "", /) -> str:
    raise ExpressionError("nodes make these addresses, for steps of an execution; none is to be had here")


class SampleSecrets(dict[str, str]):
    """Where nothing really runs every secret is there, and is three stars."""

    def __contains__(self, name: object) -> bool:
        return True

    def __missing__(self, name: str) -> str:
        return "***"

    def with_fields(self, name: str, fields: Sequence[str]) -> Value:
        """The secret of which these fields are read, one in the other: a linked one may have any."""
        value: Value = self.field(name, fields)
        for field in reversed(fields):
            value = {field: value}
        return value

    def field(self, name: str, fields: Sequence[str]) -> str:
        """What stands at the end of that path."""
        return self[name]


def step_secret_key(name: str, step_id: str) -> str:
    """Under which a task has a secret of one of its steps, where a store has given them different ones."""
    return f"{name} of {step_id}"


def secrets_of(step_id: str, secrets: Mapping[str, Value]) -> dict[str, Value]:
    """Those of a task as one of its steps reads them."""
    return {name: secrets.get(step_secret_key(name, step_id), value) for name, value in secrets.items()}


FilledTexts = dict[str, list[tuple[str | None, Value]]]
"""The pieces of each template, by its source: an expression with its value, or None with a literal text."""


class ExpressionScope:
    """Names of one evaluation. `current` is the current value: a bare name that is not in `names` is its field.

    `nodes` are the results of finished steps (`node.<id>`), `secrets` those that this step may read (None: they are not
    to be had here), `names` everything else (`input`, `item`, `inputs`, …). `link`: signal -> address for those who
    send it. `calls_left`: function bodies that may still run; `work_left`: elements that functions and operators may
    still go through, and tokens of function bodies that may still run, None for any number.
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
        "warnings",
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
        warnings: set[str] | None = None,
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
        self.warnings = set() if warnings is None else warnings  # See `numeric_strings.py`.

    def count_call(self, size: int) -> None:
        """A function body of so many tokens runs."""
        self.calls_left -= 1
        if self.calls_left < 0:
            raise ExpressionError("the expression runs too many function bodies; split the work")
        if self.work_left is not None:
            self.work_left -= size
            if self.work_left < 0:
                raise ExpressionError(_TOO_MUCH)

    def charge_work(self, *values: Value) -> None:
        """Take these values, with all that is in them, from `work_left`. Raises ExpressionError where it is used up."""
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
    """`(x, i) => body`: called by functions such as map with the arguments that it names. `size`: tokens of `body`."""

    __slots__ = ("body", "parameters", "size")

    def __init__(self, parameters: tuple[str, ...], body: Closure, size: int) -> None:
        self.parameters = parameters
        self.body = body
        self.size = size

    def caller(self, scope: ExpressionScope) -> Callable[..., Value]:
        """A Python function; its names live in `scope.names` only while it runs."""
        names, body, parameters, size = scope.names, self.body, self.parameters, self.size

        def call(*values: Value) -> Value:
            scope.count_call(size)
            shadowed = [(name, names[name]) for name in parameters if name in names]
            for name, value in zip(parameters, values, strict=False):
                names[name] = value
            try:
                return body(scope)
            finally:
                for name in parameters:
                    names.pop(name, None)
                for name, value in shadowed:
                    names[name] = value

        return call
