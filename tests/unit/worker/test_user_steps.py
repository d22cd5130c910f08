"""Tests for calling a user's function, and for converting between workflow values and Python values."""

from __future__ import annotations

import asyncio
import decimal
import enum
import json
import time
from collections import OrderedDict, UserDict
from collections.abc import Mapping
from contextvars import Context, ContextVar
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, TypedDict

import pytest

from node.coordinator.payload_validation import check_payload
from node.language import codec
from node.language.errors import StepFailed
from node.language.messages import TRY_BITS, Task
from node.language.steps.base import RunState, Services, Step
from node.language.v2.shapes import StepShape
from node.language.v2.step_types import with_templates
from node.language.values import (
    Bytes,
    Int64,
    JsonNumber,
    MapSlice,
    NilSlice,
    SliceMap,
    StringPtr,
    StringSlice,
)
from node.worker.python_steps.user_steps import (
    BUILTIN_NAMES,
    RunnerStepContext,
    StepTypesInvalid,
    adapt,
    current_attempt,
    from_result,
    load_step_types,
    to_plain,
)
from tests.transcripts import Transcribed, transcribed
from thaiyyal.contract.module_context import ModuleContext
from thaiyyal.files import File
from thaiyyal.step_types import StepFailed as UserStepFailed
from thaiyyal.step_types import describe


class FakeAttempt:
    """A fake attempt that records heartbeats and log lines."""

    def __init__(self) -> None:
        second = (3 << TRY_BITS) + 2  # second try of a step whose loop restarted
        details = codec.encode([1.0])
        self.task = Task("e", 0, (), second, b"", {}, None, None, None, None, "key", None, details)
        self.cancelled = False
        self.heartbeats: list[Any] = []
        self.logs: list[tuple[str, str, dict[str, Any]]] = []

    def last_heartbeat(self) -> bytes | None:
        return self.task.heartbeat

    def report_heartbeat(self, details: bytes) -> None:
        self.heartbeats.append(codec.decode(details))

    step = ""

    def report_start(self) -> None:
        pass

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any]) -> None:
        self.logs.append((stream, text, dict(fields)))


@pytest.fixture
def attempt() -> FakeAttempt:
    attempt = FakeAttempt()
    current_attempt.set(attempt)
    return attempt


def run(function: Any, inputs: list[Any], data: dict[str, Any] | None = None) -> Any:
    step = Step("it", "mine", data)
    return adapt(describe(function, name="mine")).run(step, inputs, RunState(), Services())


def test_a_step_in_any_thread_gets_its_own_copy_of_the_modules_context(attempt):
    currency = ContextVar("currency")

    def rounding():
        found, decimal.getcontext().rounding = decimal.getcontext().rounding, decimal.ROUND_DOWN
        return [found, currency.get()]

    async def rounding_async():
        return rounding()

    def load():
        currency.set("EUR")
        decimal.getcontext().rounding = decimal.ROUND_HALF_UP
        module = ModuleContext(Context())
        return [adapt(describe(each, name="mine"), module).run for each in (rounding, rounding_async)]

    def run_all(plain, awaited):
        current_attempt.set(attempt)
        arguments = Step("it", "mine", None), [], RunState(), Services()
        return [plain(*arguments), asyncio.run(awaited(*arguments)), plain(*arguments)]

    assert Context().run(run_all, *Context().run(load)) == [["ROUND_HALF_UP", "EUR"]] * 3


def test_a_step_can_log_anything(attempt):
    def chatty(ctx):
        ctx.log(10**5000, huge=2**64, size=Size.LARGE, **{f"field{number}": number for number in range(500)})

    run(chatty, [])
    [(_, text, fields)] = attempt.logs
    assert (text, len(fields)) == ("<int: str() raised ValueError>", 100)
    assert (fields["huge"], fields["size"], fields["field1"]) == (str(2**64), "Size.LARGE", 1)


class Size(enum.Enum):
    LARGE = "L"


@dataclass
class Parcel:
    size: Size
    price: Decimal
    day: date


def test_arguments_and_results_are_converted_as_for_a_package_step(attempt):
    def ship(parcel: Parcel, *, connection: str):
        assert parcel == Parcel(Size.LARGE, Decimal("1.50"), date(2027, 3, 26))
        return {1: parcel, "via": {connection}}

    given = {"size": "L", "price": "1.50", "day": "2027-03-26"}
    assert run(ship, [given | {"extra": 1.0}], {"connection": "air"}) == {
        "1": given | {"price": 1.5},
        "via": ["air"],
    }
    with pytest.raises(StepFailed, match=r"parcel\.day") as failure:
        run(ship, [given | {"day": "soon"}], {"connection": "air"})
    assert (failure.value.code, failure.value.in_doubt) == ("invalid_data", False)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (JsonNumber("3"), 3),
        (JsonNumber("1.50"), 1.5),
        (Int64(4), 4),
        (NilSlice(), []),
        (MapSlice([{"a": JsonNumber("1")}]), [{"a": 1}]),
        (SliceMap({"a": [1.0]}), {"a": [1.0]}),
        (StringSlice(["x"]), ["x"]),
        (StringPtr(None), None),
        (5.0, 5),
        (-5.5, -5.5),
        (2.0**53, 2**53),
        (2.0**54, 2.0**54),
        (1e300, 1e300),
        ({"deep": [StringPtr("x")]}, {"deep": ["x"]}),
        (2**70, 2**70),
        (Bytes(b"\x00"), File(b"\x00")),
    ],
)
def test_a_function_sees_plain_python_values(value: Any, plain: Any):
    assert to_plain(value) == plain
    assert type(to_plain(value)) is type(plain)


def test_a_file_that_a_function_hands_on_keeps_its_type_and_name():
    file = Bytes(b"\x89PNG", "image/png", "logo.png")
    assert from_result([to_plain(file)], "it") == [file]


def test_a_function_may_change_what_it_is_given():
    given = {"list": [1.0]}
    copy = to_plain(given)
    copy["list"].append(2.0)
    assert given == {"list": [1.0]}


class Colour(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 3


@pytest.mark.parametrize(
    ("returned", "value"),
    [
        (1, 1.0),
        (True, True),
        (2**53, float(2**53)),
        (2**53 + 1, 2**53 + 1),
        (-(2**63), -(2**63)),
        (2**70, 2**70),
        (b"\x00x", Bytes(b"\x00x")),
        (bytearray(b"x"), Bytes(b"x")),
        (memoryview(b"x"), Bytes(b"x")),
        (File(b"x", "image/png", "a.png"), Bytes(b"x", "image/png", "a.png")),
        ((1, 2), [1.0, 2.0]),
        (Colour.RED, "red"),
        (Level.HIGH, 3.0),
        (OrderedDict(a=1), {"a": 1.0}),
        (UserDict(a=1), {"a": 1.0}),
        ({Colour.RED: 1}, {"red": 1.0}),
        (datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 1, 1, tzinfo=UTC)),
    ],
)
def test_what_a_function_returns_becomes_a_value_of_the_language(returned: Any, value: Any):
    result = from_result(returned, "it")
    assert result == value
    assert type(result) is type(value)
    codec.encode(result)


@pytest.mark.parametrize(
    ("returned", "text"),
    [
        ({"a": [0, object()]}, transcribed("object", "a[1]")),
        ({1: 2, "1": 3}, transcribed()),
        (10**1000, transcribed("1000")),
        (datetime(2026, 1, 1), transcribed("datetime")),  # noqa: DTZ001
        (["\udc80"], transcribed("[0]")),
        (1j, transcribed("complex")),
    ],
)
def test_an_unencodable_result_is_rejected_with_its_path(returned: Any, text: Transcribed):
    with pytest.raises(StepFailed, check=text) as failure:
        from_result(returned, "step type mine")
    assert failure.value.code == "result_not_encodable"
    assert not failure.value.retryable
    assert "step type mine" in failure.value.text


def test_a_step_runs_with_its_inputs_data_and_context(attempt: FakeAttempt):
    def function(first: float, *, add: int, ctx: RunnerStepContext) -> Any:
        ctx.log("adding", add=add)
        ctx.heartbeat({"at": add})
        return {
            "sum": first + add,
            "ids": [ctx.execution_id, ctx.step_id, ctx.attempt, ctx.idempotency_key],
            "details": ctx.heartbeat_details,
            "given": [list(ctx.inputs), dict(ctx.data), ctx.cancelled],
        }

    assert run(function, [JsonNumber("1")], {"add": 2}) == {
        "sum": 3.0,
        "ids": ["e", "it", 2.0, "key"],
        "details": [1.0],
        "given": [[1.0], {"add": 2.0}, False],
    }
    assert attempt.logs == [("log", "adding", {"add": 2})]
    assert attempt.heartbeats == [{"at": 2.0}]


def test_an_exception_becomes_a_step_error_and_its_traceback_is_logged(attempt: FakeAttempt):
    def function() -> None:
        raise KeyError("gone")

    with pytest.raises(StepFailed) as failure:
        run(function, [])
    assert (failure.value.text, failure.value.code, failure.value.type) == (
        "KeyError: 'gone'",
        "step_failed",
        "KeyError",
    )
    assert failure.value.retryable
    text = attempt.logs[0][1]
    assert 'raise KeyError("gone")' in text
    assert "node/worker" not in text, "our own frames only hide the user's"


@pytest.mark.parametrize(
    ("given", "seconds"), [(None, 0), (-3, 0), (0.2, 1), (30, 30), (float("inf"), 10**9)]
)
def test_step_failed_passes_on_its_retry_delay_in_whole_seconds(attempt: FakeAttempt, given, seconds):
    def function() -> None:
        raise UserStepFailed("too many requests", retry_after_s=given)

    with pytest.raises(StepFailed) as failure:
        run(function, [])
    assert failure.value.retry_after_s == seconds


@pytest.mark.parametrize("given", ["30", float("nan")])
def test_a_retry_delay_must_be_a_number(given):
    with pytest.raises(TypeError, match="retry_after_s"):
        UserStepFailed("too many requests", retry_after_s=given)


def test_step_failed_preserves_its_message_code_and_retryability(attempt: FakeAttempt):
    def function() -> None:
        raise UserStepFailed("no such customer", code="unknown_customer", retryable=False)

    with pytest.raises(StepFailed) as failure:
        run(function, [])
    assert (failure.value.text, failure.value.code, failure.value.retryable) == (
        "no such customer",
        "unknown_customer",
        False,
    )
    assert attempt.logs == []


def test_fields_that_a_function_needs_are_checked_when_a_workflow_is_loaded():
    check = adapt(describe(lambda _, width: 0, name="mine")).check
    assert check is not None
    with pytest.raises(ValueError, check=transcribed("mine", "width")):
        check({})
    check({"width": 1})


def test_modules_are_loaded_and_their_types_found():
    types = load_step_types(["tests.process.worker_steps"], builtin=())
    assert types["plus_one"].effect == "pure"
    assert types["sleep_awaiting"].is_async
    assert not types["plus_one"].is_async


@pytest.mark.parametrize("name", ["number", "for_each", "task", "wait_signal"])
def test_the_names_of_both_levels_are_built_in(name: str):
    assert name in BUILTIN_NAMES


@pytest.mark.parametrize(
    ("module", "text"),
    [
        ("tests.process.nowhere", "tests.process.nowhere"),
        ("nowhere_at_all.sub", "nowhere_at_all.sub"),
        ("tests/process/worker_steps.py", "import tests.process.worker_steps"),
        ("tests.process.worker_steps_raising", "ZeroDivisionError"),
    ],
)
def test_a_module_that_cannot_be_used_is_named_with_the_reason(module: str, text: str):
    with pytest.raises(StepTypesInvalid, check=transcribed(text)):
        load_step_types([module], builtin=())


def test_a_type_with_a_built_in_name_is_refused():
    with pytest.raises(StepTypesInvalid, check=transcribed("plus_one")):
        load_step_types(["tests.process.worker_steps"], builtin={"plus_one"})


# --- validation of parameters


class Line(TypedDict):
    price: float


def line_total(line: Line, *, count: int = 1, note: str = None, unit="piece") -> float:  # noqa: RUF013
    return line["price"] * count


def run_in_version_2(inputs: list[Any], data: dict[str, Any]) -> Any:
    step_type = with_templates(adapt(describe(line_total, name="mine")), StepShape(open=True))
    return step_type.run(Step("it", "mine", data), inputs, RunState(), Services())


@pytest.mark.parametrize(
    ("inputs", "data", "field"),
    [
        ([{"price": "12"}], {"count": 3.0}, "line.price"),
        ([], {"line": {"price": "12"}}, "line.price"),
        ([{"price": 12.0}], {"count": "3"}, "count"),
        ([{"price": 12.0}], {"count": None}, "count"),
    ],
)
def test_an_argument_that_contradicts_its_annotation_fails_before_the_call(
    inputs: list[Any], data: dict[str, Any], field: str
) -> None:
    with pytest.raises(StepFailed, match=field) as failed:
        run_in_version_2(inputs, data)
    assert (failed.value.code, failed.value.in_doubt) == ("invalid_data", False)


def test_extra_keys_a_none_default_and_unannotated_parameters_are_accepted(attempt: FakeAttempt) -> None:
    assert run_in_version_2([{"price": 12.0, "name": "tea"}], {"count": 3.0, "note": None, "unit": 5.0}) == 36


def test_version_1_does_not_check_annotations(attempt: FakeAttempt) -> None:
    assert run(line_total, [{"price": "12"}], {"count": 2.0}) == "1212"


def problems(function: Any, data: dict[str, Any], *, level: int = 2, fed: bool = False) -> dict[str, str]:
    """Return the problems of a workflow that calls this function, by path within the step's data."""
    name = function.__name__
    nodes = [{"id": "n", "type": "number", "data": {"value": 1}}, {"id": "s", "type": name, "data": data}]
    edges = [{"source": "n", "target": "s"}] if fed else []
    payload = json.dumps({"language": level, "nodes": nodes, "edges": edges})
    report = check_payload(payload, {name: adapt(describe(function, name=name))})
    assert report.warnings == ()
    return {found.path.removeprefix("nodes[1].data"): found.message for found in report.problems}


def add_tax(amount: float, rate: float = 0.19) -> float:
    return amount * (1 + rate)


@pytest.mark.parametrize("level", [1, 2])
def test_validation_names_a_parameter_that_gets_nothing(level: int) -> None:
    text = "add_tax would receive null for 'amount'; add an edge to 's', or set 'amount' in its data"
    assert problems(add_tax, {}, level=level) == {"": text}
    assert problems(add_tax, {"amount": 10}, level=level) == {}
    assert problems(add_tax, {}, level=level, fed=True) == {}


def test_validation_says_nothing_of_a_first_parameter_that_needs_nothing() -> None:
    def tick(_: Any) -> None: ...

    def tock(amount: int = 5) -> None: ...

    def all_of(inputs: Any) -> None: ...

    assert [problems(function, {}) for function in (tick, tock, all_of)] == [{}, {}, {}]


def test_validation_names_fields_that_no_parameter_gets() -> None:
    found = problems(add_tax, {"amount": 10, "rat": 0.07, "colour": "red", "label": "l", "_x": 1}, fed=True)
    assert found == {
        ".amount": transcribed("amount", "add_tax", "'s'"),
        ".rat": transcribed("add_tax", "rat", "rate"),
        ".colour": transcribed("add_tax", "colour"),
    }
    in_version_1 = problems(add_tax, {"rat": 1, "colour": "red", "label": "l"}, level=1, fed=True)
    assert list(in_version_1) == [".rat", ".colour"]


def test_a_function_that_sees_all_fields_may_have_fields_of_any_name() -> None:
    def open_one(_: Any, **fields: Any) -> None: ...

    def with_context(_: Any, *, ctx: Any) -> None: ...

    assert [problems(function, {"colour": 1}) for function in (open_one, with_context)] == [{}, {}]


def test_a_long_key_costs_nothing_for_each_value_below_it():
    begun = time.thread_time()
    from_result({"k" * 4_000_000: [None] * 20_000}, "the message")
    assert time.thread_time() - begun < 0.5
