"""Templates in a step's data."""

from __future__ import annotations

import pytest

from node.language.steps.base import StepFailed
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import compile_template
from tests.transcripts import transcribed
from tests.unit.language.v2.step_runs import run_step

NAMES = {"inputs": {"n": 2.0, "name": "Ann", "list": [1.0], "none": None}}


def fill(data: object) -> object:
    template = compile_template(data)
    assert template is not None
    return template.fill(ExpressionScope(dict(NAMES)))


def test_a_whole_string_template_keeps_the_kind_of_its_value() -> None:
    assert fill("{{ inputs.n * 2 }}") == 4.0
    assert fill("{{inputs.list}}") == [1.0]


def test_a_template_among_text_is_text() -> None:
    assert (
        fill("Hi {{inputs.name}}, {{ inputs.n }} of {{inputs.list}}{{inputs.none}}.") == "Hi Ann, 2 of [1]."
    )


def test_templates_are_found_in_objects_and_arrays_and_nothing_else_is_touched() -> None:
    data = {"a": ["{{ inputs.n }}", "plain", 5], "{{k}}": True}
    assert fill(data) == {"a": [2.0, "plain", 5], "{{k}}": True}
    assert data["a"] == ["{{ inputs.n }}", "plain", 5]


def test_data_without_templates_costs_nothing() -> None:
    assert compile_template({"a": ["x", 1, None]}) is None


def test_braces_inside_a_text_of_the_expression_do_not_end_it() -> None:
    assert fill('{{ "}}" + "{{" }}') == "}}{{"


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('{{ {home: {city: "Ubon"}} }}', {"home": {"city": "Ubon"}}),
        ('{{{home: {city: "Ubon"}}}}', {"home": {"city": "Ubon"}}),
        ("{{ {a: {b: {c: inputs.n}}}}}", {"a": {"b": {"c": 2.0}}}),
        ("{{ {a: {b: inputs.n}}.a.b }}", 2.0),
        ('{{ {text: "}} {"} }}', {"text": "}} {"}),
        ("{{ {'}}': {a: '{{'}}}}", {"}}": {"a": "{{"}}),
        ("{{ {a: {b: 1}}}} and {{{c: inputs.n}}}!", '{"a":{"b":1}} and {"c":2}!'),
    ],
)
def test_a_template_ends_after_its_nested_objects(text: str, value: object) -> None:
    assert fill(text) == value


def test_a_template_whose_object_does_not_end_says_so() -> None:
    with pytest.raises(ExpressionError, check=transcribed()):
        compile_template("{{ {a: 1 }} and more")


def test_an_open_template_is_an_error_with_its_place() -> None:
    with pytest.raises(ExpressionError, check=transcribed()) as caught:
        compile_template("ab {{ inputs.n")
    assert caught.value.position == 3


def test_scanning_stops_at_the_first_unterminated_template() -> None:
    """Rescanning from each brace would take hours for this input."""
    for text in ("{" * 1_000_000, "{{ it's {{ inputs.n }}", '{{ "}}'):
        with pytest.raises(ExpressionError, check=transcribed()) as caught:
            compile_template(text)
        assert caught.value.position == 0


def test_the_references_of_all_templates_are_known() -> None:
    template = compile_template({"a": "{{ node.x.y }}", "b": ["{{ node.z }}-"]})
    assert template is not None
    assert {node for e in template.expressions for node in e.nodes} == {"x", "z"}


def test_a_value_that_looks_like_a_template_is_a_text() -> None:
    template = compile_template(["{{ inputs.said }}", "Hi {{ inputs.said }}."])
    assert template is not None
    filled = template.fill(ExpressionScope({"inputs": {"said": "{{ 1 + 1 }}"}}))
    assert filled == ["{{ 1 + 1 }}", "Hi {{ 1 + 1 }}."]


def test_null_within_text_fails_the_step() -> None:
    with pytest.raises(StepFailed) as raised:
        run_step("set", {"values": {"header": "Bearer {{ input.token }}"}}, {"token": None})
    assert raised.value.code == "expression"


@pytest.mark.parametrize("expression", ["input.name ?? ''", "input?.name", "input.name == '' ? '!' : null"])
def test_an_expected_null_within_text_is_empty(expression: str) -> None:
    values = {"text": f"Hello{{{{ {expression} }}}}."}
    assert run_step("set", {"values": values}, {"name": None}) == {"text": "Hello."}


def test_null_in_a_message_does_not_fail_a_log_step_or_replace_an_error() -> None:
    assert run_step("log", {"message": "Got {{ input }}"}, None) is None
    with pytest.raises(StepFailed) as raised:
        run_step("fail", {"code": "refused", "message": "Refused: {{ input }}"}, None)
    assert (raised.value.code, raised.value.text) == ("refused", "Refused: ")
