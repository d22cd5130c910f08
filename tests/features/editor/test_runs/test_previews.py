"""Tests the names that a step can use in the editor, and its expression previews, before anything has run."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from node.features.editor.test_runs.planning import preview
from node.features.editor.test_runs.planning.context import ResolutionContext
from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow, parse_workflow_json
from node.features.editor.test_runs.planning.preview import PreviewError
from node.language.definition import LoadError
from tests.features.editor.test_runs.builders import build_workflow
from tests.transcripts import Transcribed, transcribed

GET = ("http", {"url": "https://example.org/"})


def request_for(flow: Any, **more: Any) -> ResolutionContext:
    return ResolutionContext(
        workflow=EditorWorkflow(flow, {}), now=lambda: datetime(2026, 1, 1, tzinfo=UTC), **more
    )


def value(flow: Any, step: str, text: str, *, field: str = "", **more: Any) -> Any:
    return preview.preview_expression(
        request_for(flow, **more), step, text, is_template="{{" in text, field=field
    ).value


def fault(flow: Any, step: str, text: str, **more: Any) -> PreviewError:
    with pytest.raises(PreviewError) as raised:
        value(flow, step, text, **more)
    return raised.value


def test_the_input_is_what_came_by_the_first_live_edge() -> None:
    steps = {"if": ("condition", {"condition": "inputs.n > 5"}), "big": "'big'", "small": GET, "end": "input"}
    flow = build_workflow(steps, "if.false>small>end if.true>big>end")
    assert preview.preview_scope(request_for(flow, inputs={"n": 9}), "end")[1:3] == (["big"], [])
    assert value(flow, "end", "[input, node.small ?? 0]", inputs={"n": 9}) == ["big", 0]
    assert "input" not in preview.preview_scope(request_for(flow, inputs={"n": 1}), "end").names
    assert fault(flow, "end", "node.small ?? 0", inputs={"n": 1}).is_missing


def test_a_step_after_an_error_port_gets_the_failure_or_an_example_of_one() -> None:
    flow = build_workflow({"ask": GET, "bad": "1 / 0", "a": "1", "b": "1"}, "ask.error>a bad.error>b")
    assert value(flow, "a", "[error.code, failed_step]") == ["failed", "ask"]
    assert value(flow, "b", "error.code") == "expression"


def test_entered_inputs_override_pinned_ones_and_those_override_defaults() -> None:
    declared = {name: {"default": 0} for name in "abc"} | {"d": {"required": True}, "broken": 5}
    flow = build_workflow({"s": "1"}, inputs=declared, _samples={"inputs": {"a": 1, "b": 1}})
    assert value(flow, "s", "inputs", inputs={"a": 2}) == {"a": 2, "b": 1, "c": 0}
    assert fault(flow, "s", "inputs.d ?? 1").is_missing
    assert fault(flow, "s", "inputs.e").is_missing


@pytest.mark.parametrize("language", ["2", "n/a", 3, True, 2.5])
def test_an_invalid_language_is_not_treated_as_version_1(language: Any) -> None:
    with pytest.raises(LoadError, check=transcribed()):
        request_for(build_workflow({"s": "1"}) | {"language": language})


def test_a_default_too_large_for_language_version_1_is_rejected_with_its_path() -> None:
    flow = build_workflow({"s": "1"}, level=1, inputs={"n": {"default": 10**400}})
    with pytest.raises(LoadError, match=r"^inputs: "):
        preview.preview_scope(request_for(flow), "s")


def test_array_steps_see_their_first_element_and_loops_their_item() -> None:
    steps = {
        "rows": "[{n: 1}, {n: 2}]",
        "sum": ("reduce", {"expression": "", "initial_value": 10}),
        "each": ("for_each", {}),
        "twice": "n * 2",
        "last": "input",
        "after": "1",
    }
    flow = build_workflow(steps, "rows>sum rows>each.item>twice>last each.done>after")
    assert value(flow, "sum", "[accumulator + n, index, items.length()]", field="expression") == [11, 0, 2]
    assert value(flow, "last", "[input, item.n, index, loop.outer]", item=(1,)) == [4, 2, 1, None]
    assert value(flow, "after", "results") == [2, 4]
    assert set(preview.preview_scope(request_for(flow), "last").names["node"]) == {"rows", "twice"}


def test_a_later_iteration_of_a_while_loop_gets_the_earlier_results() -> None:
    flow = build_workflow(
        {"a": "1", "w": ("while_loop", {"condition": "< 99"}), "b": "input * 3"}, "a>w.body>b"
    )
    assert value(flow, "b", "[input, index]", item=(2,)) == [9, 2]


def test_index_counts_the_iterations_of_a_previewed_while_loop() -> None:
    steps = {"a": "[]", "w": ("while_loop", {"condition": "index < 3"}), "b": "input + [index]", "c": "1"}
    flow = build_workflow(steps, "a>w.body>b w.done>c")
    assert value(flow, "b", "input", item=(2,)) == [0, 1]
    assert value(flow, "c", "final_value") == [0, 1, 2]


@pytest.mark.parametrize(
    ("text", "position", "said"),
    [
        ("1 +", 3, transcribed()),
        ("😀 {{  input.nme }}", 12, transcribed("name")),
        ("a {{ 1 }} {{ 1 ! }}", 15, transcribed()),
        ("a {{ 1", 2, transcribed()),
        ("node.later", 4, transcribed()),
        ("node.nobody", 4, transcribed()),
        ("'x' + secrets.KEY", 6, transcribed()),
    ],
)
def test_an_error_has_its_position_in_the_text(text: str, position: int, said: Transcribed) -> None:
    found = fault(build_workflow({"a": "{name: 1}", "s": "(", "later": "1"}, "a>s>later"), "s", text)
    assert (found.position, found.is_missing) == (position, False)
    assert found.message == said


def test_fields_are_filled_in_by_their_own_rules() -> None:
    flow = build_workflow({"s": GET, "if": ("condition", {})})
    assert value(
        flow, "s", "https://a.example/{{ 'x' + inputs.p }}", field="url", inputs={"p": "a/b"}
    ).endswith("xa%2Fb")
    assert value(flow, "s", "Bearer {{ secrets.KEY }}") == "Bearer ***"
    assert value(flow, "s", "{{ secrets.db.user }}:{{ secrets.db['pass-word'].upper() }}") == "***:***"
    assert value(flow, "s", "{{ link('paid') }}").startswith("https://example.invalid/")
    assert fault(flow, "if", "1", field="condition").message == transcribed()


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize(
    "broken",
    [
        {"edges": [{"source": "s", "target": "a"}, {"source": "a", "target": "s"}]},
        {"edges": [5, {"source": [], "target": "s"}, {"source": "a", "target": "s", "sourceHandle": 1}]},
        {"edges": 5, "inputs": [], "_samples": {"results": 3, "inputs": "x"}},
        {"nodes": [None, {"id": "s", "type": 5, "data": []}, {"id": "s"}, {"id": 1}]},
        {"nodes": [{"id": "a", "type": "switch", "data": {"cases": [1]}}, {"id": "s", "type": "number"}]},
    ],
)
def test_an_invalid_workflow_can_still_be_previewed(level: int, broken: Any) -> None:
    flow = build_workflow({"a": "input", "s": "node.a"}, "a>s", level=level) | broken
    assert "node" in preview.preview_scope(request_for(flow), "s").names


def test_a_long_chain_is_computed_and_long_values_are_cut() -> None:
    steps = {"s0": "0"} | {f"s{n}": "input + 1" for n in range(1, 2000)}
    flow = build_workflow(steps, ">".join(steps))
    seen = preview.preview_scope(request_for(flow), "s1999")
    assert (seen.names["input"], len(seen.names["node"]), seen.is_truncated) == (
        1998,
        preview.steps_shown_max,
        True,
    )
    shown = preview.preview_expression(
        request_for(flow), "s0", "range(1000).map(n => {text: 'x'.repeat(9000)})", is_template=False
    )
    assert shown.is_truncated
    assert len(repr(shown.value)) < 120_000


def test_in_language_version_1_the_initial_value_of_a_reduce_is_parsed_as_by_the_loader() -> None:
    text = b"""{"nodes": [{"id": "a", "type": "range", "data": {"start": 1, "end": 2}},
        {"id": "s", "type": "reduce", "data": {"Initial_Value": {"n": 1, "n": 2}}}],
        "edges": [{"source": "a", "target": "s"}], "_samples": {"results": {"a": [{"n": 1, "n": 1}]}}}"""
    assert preview.preview_scope(request_for(parse_workflow_json(text)), "s", "expression").names[
        "accumulator"
    ] == {"n": 2}
