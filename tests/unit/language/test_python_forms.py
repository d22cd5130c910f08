"""Tests that the form of a Python step type is generated from its annotations and docstring."""

from __future__ import annotations

import enum
import functools
import importlib
import inspect
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Any, Literal, NotRequired, Optional, TypedDict

import jsonschema
import msgspec
import pytest

from node.language.catalogue.custom_steps import describe_module_step
from node.language.schema import with_custom_types, workflow_schema
from thaiyyal import File, StepContext
from thaiyyal.contract.docstrings import read_docstring, text_chars_max
from thaiyyal.step_types import StepTypeError, describe

if TYPE_CHECKING:
    from collections import Counter


class Fit(enum.Enum):
    COVER = "cover"
    INSIDE = "inside"


@dataclass
class Margin:
    """Around a picture.

    Attributes:
        top: In pixels.
    """

    top: int
    colour: str = "white"
    more: list[str] = field(default_factory=list)


class Person(TypedDict):
    name: str
    age: NotRequired[int]


@dataclass
class Tree:
    left: Tree | None
    right: Tree | None


def describe_function(function: Callable[..., Any]) -> dict[str, Any]:
    return describe_module_step(describe(function, name="own"))


def fields(function: Callable[..., Any]) -> dict[str, Any]:
    return dict(describe_function(function)["schema"]["properties"])


def annotated(hint: Any) -> Callable[..., Any]:
    def step(*, it: Any) -> None: ...

    step.__annotations__ = {"it": hint}
    return step


@pytest.mark.parametrize(
    ("hint", "schema"),
    [
        (str, {"type": "string"}),
        ("int", {"type": "integer"}),
        ("'float'", {"type": "number"}),
        (bool, {"type": "boolean"}),
        (int | float, {"type": "number"}),
        ("int | str | None", {"type": ["integer", "string", "null"]}),
        (Optional[str], {"type": ["string", "null"]}),  # noqa: UP045
        (Literal["a", "b"] | None, {"type": ["string", "null"], "enum": ["a", "b", None]}),
        (Literal[1, 2], {"type": "integer", "enum": [1, 2]}),
        ("Fit", {"type": "string", "enum": ["cover", "inside"]}),
        (Sequence[str], {"type": "array", "items": {"type": "string"}}),
        (tuple[int, str], {"type": "array"}),
        (dict[str, float], {"type": "object", "additionalProperties": {"type": "number"}}),
        (bytes, {"x-file": True}),
        (File | None, {"x-file": True}),
        (
            Annotated[int, "In pixels.", msgspec.Meta(ge=1)],
            {"type": "integer", "description": "In pixels.", "minimum": 1},
        ),
        (
            Person,
            {
                "type": "object",
                "properties": {"name": {"type": "string"}, "age": {"type": "integer"}},
                "required": ["name"],
            },
        ),
        (
            Margin,
            {
                "type": "object",
                "properties": {
                    "top": {"type": "integer", "description": "In pixels."},
                    "colour": {"type": "string", "default": "white"},
                    "more": {"type": "array", "items": {"type": "string"}},
                },
                "required": ["top"],
            },
        ),
        ("list[NotImported]", {"type": "array"}),
        *[
            (odd, {})
            for odd in ("numpy.ndarray", "no ( type", "1 / 0", "exit()", 5, Any, Literal[b"a"], object)
        ],
    ],
)
def test_an_annotation_becomes_a_field(hint: Any, schema: dict[str, Any]) -> None:
    assert fields(annotated(hint)) == {"it": schema}


def test_a_recursive_type_gives_a_bounded_schema() -> None:
    assert len(msgspec.json.encode(fields(annotated(Tree)))) < 50_000


@pytest.mark.parametrize(
    "text",
    [
        "Makes it\nsmaller.\n\nArgs:\n    width (int): In pixels,\n        at most.\n\nReturns:\n    The picture.",
        "Makes it smaller.\n\nParameters\n----------\nwidth, height : int\n    In pixels,\n    at most.\n\n"
        "Returns\n-------\nbytes\n    The picture.\n\nNotes\n-----\nwidth : no\n    Not this.",
        "Makes it smaller.\n:param int width: In pixels,\n    at most.\n:returns: The picture.",
        "Makes it smaller.\n\n:param width: In pixels, at most.\n:type width: int\n:return: The picture.",
    ],
    ids=["google", "numpy", "sphinx", "sphinx with type"],
)
def test_docstrings_of_three_styles_say_the_same(text: str) -> None:
    read = read_docstring(text)
    assert (read.summary, read.returns) == ("Makes it smaller.", "The picture.")
    assert (read.texts["width"], read.types["width"]) == ("In pixels, at most.", "int")


def test_a_reference_at_the_beginning_of_a_line_is_no_field() -> None:
    assert read_docstring(":param how: By default\n    :py:attr:`~Fit.COVER`.").texts == {
        "how": "By default `Fit.COVER`."
    }


def test_any_docstring_gives_short_json_safe_texts() -> None:
    read = read_docstring("\ud800 word" * 100_000)
    assert len(read.summary) <= text_chars_max
    msgspec.json.encode(read)


def resize(image: bytes, width: int, fit: Fit = Fit.COVER, sharp=1, *, ctx: StepContext, seen: Counter[str]):  # type: ignore[no-untyped-def]
    """Makes a picture smaller.

    Args:
        width: In pixels.
    """


def test_a_function_is_described_by_summary_input_and_required_fields() -> None:
    kind = describe_function(resize)
    assert kind["does"] == "Makes a picture smaller."
    assert kind["schema"]["required"] == ["width", "seen"]
    assert {name: schema for name, schema in fields(resize).items() if name != "seen"} == {
        "image": {"x-file": True, "x-input": True},
        "width": {"type": "integer", "description": "In pixels."},
        "fit": {"type": "string", "enum": ["cover", "inside"], "default": "cover"},
        "sharp": {"type": "number", "default": 1},
    }
    assert fields(functools.partial(resize, width=5))["width"]["default"] == 5
    assert fields(functools.lru_cache(resize)) == fields(resize)


def test_a_default_that_may_be_a_secret_is_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BANK", "from the environment")

    def pay(
        *,
        bank: str = os.environ["BANK"],
        password: str = "hunter2",
        store: str = "postgres://ann:hunter2@db/shop",
        currency: str = "EUR",
    ) -> None: ...

    assert describe_function(pay)["example"] == {"currency": "EUR"}


def test_the_workflow_schema_offers_custom_fields_without_enforcing_them() -> None:
    schema = with_custom_types(workflow_schema(), {"own": describe_function(resize)})
    jsonschema.Draft202012Validator.check_schema(schema)
    form = jsonschema.Draft202012Validator({"$defs": schema["$defs"], "$ref": "#/$defs/level2.own"})
    assert form.is_valid({"width": "{{ inputs.width }}", "seen": {}})
    assert not form.is_valid({"width": "wide", "seen": {}})
    for level in 1, 2:
        odd = {"language": level, "nodes": [{"id": "a", "type": "own", "data": {"width": "wide", "more": 1}}]}
        assert jsonschema.Draft202012Validator(schema).is_valid(odd)
    assert schema["$defs"]["level2.task"]["properties"]["step"]["x-choices"] == ["own"]
    assert "level2.own" not in workflow_schema()["$defs"]


def test_third_party_functions_all_get_a_form() -> None:
    modules = "textwrap shutil statistics json math tomllib zipfile jsonschema yaml pytest prometheus_client"
    forms = {}
    for module in map(importlib.import_module, modules.split()):
        for name, function in inspect.getmembers(module, callable):
            try:
                declared = describe(function, name="own")
            except StepTypeError, ValueError, TypeError:  # cannot be a step at all
                continue
            kind = describe_module_step(declared)
            assert set(kind["schema"]["properties"]) == {declared.input_field, *declared.fields_named} - {""}
            msgspec.json.encode(kind)
            forms[f"{module.__name__}.{name}"] = kind["schema"]["properties"]
    assert len(forms) > 200
    assert forms["textwrap.fill"]["width"] == {"type": "number", "default": 70}
    assert forms["statistics.quantiles"]["method"] == {"type": "string", "default": "exclusive"}
    assert forms["pytest.fail"]["pytrace"]["type"] == "boolean"
    assert "traceback" in forms["pytest.fail"]["pytrace"]["description"]
