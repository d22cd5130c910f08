"""Tests the pure parts of `debug`: command parsing, navigation and formatting."""

from __future__ import annotations

import io
from typing import Any

import pytest
from rich.cells import cell_len

from cli.debugging.time_travel import formatting, navigation
from cli.debugging.time_travel.command_parser import (
    DebugCommand,
    DebugCommandError,
    ExpressionCommand,
    ForkCommand,
    GotoCommand,
    IntoCommand,
    MoveCommand,
    ShowCommand,
    StepTarget,
    completions,
    parse_command,
    parse_round_path,
    step_result_hint,
)
from cli.debugging.time_travel.repl import script_lines
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.conftest import Command
from thaiyyal.api.debugging.time_travel import parse_lineage
from thaiyyal.client import ApiError, Event, NotRecorded


@pytest.mark.parametrize(
    ("line", "order"),
    [
        ("next", MoveCommand(1)),
        ("b  12", MoveCommand(-12)),
        ("goto 12", GotoCommand(12)),
        ("goto last", GotoCommand(None)),
        ('goto "12"[3]', GotoCommand(StepTarget("12", (3,)))),
        ("goto my step[2][0]", GotoCommand(StepTarget("my step", (2, 0)))),
        ("goto discount [2]", GotoCommand(StepTarget("discount", (2,)))),
        ("help fork", ForkCommand(("--help",))),
        ("into", IntoCommand(None)),
        ("into 0", IntoCommand(0)),
        ("show 7", ShowCommand(StepTarget("7"))),
        ("first\tnode.a  < 0", ExpressionCommand("first", "node.a  < 0")),
        ("next.page", ExpressionCommand("value", "next.page")),
        ("print next + 1", ExpressionCommand("print", "next + 1")),
        ("""fork --inputs '{"a": 5}'""", ForkCommand(("--inputs", '{"a": 5}'))),
        ("exit", "quit"),
    ],
)
def test_a_line_is_parsed_as_a_command_or_else_as_an_expression(line: str, order: DebugCommand) -> None:
    assert parse_command(line) == order


@pytest.mark.parametrize(
    "line", ["next + 1", "back 0", "next ²", "next " + "9" * 5000, "goto", "origin", "out > 3"]
)
def test_a_misused_command_suggests_print(line: str) -> None:
    with pytest.raises(DebugCommandError, check=transcribed("print")):
        parse_command(line)


def test_an_iteration_path_is_parsed_in_every_displayed_format() -> None:
    assert [parse_round_path(text) for text in ("2,0", "2.0", "[2][0]", "")] == [(2, 0)] * 3 + [()]
    with pytest.raises(ValueError, check=transcribed()):
        parse_round_path("-1")


def test_completion_depends_on_the_position_in_the_line() -> None:
    known: Any = {"steps": ["discount", "7", "my-step", "bad\x1b[2J"], "inputs": ["voucher"]}
    assert completions("", "o", **known) == ["origin ", "out "]
    assert completions("goto ", "", **known) == ['"7"', "discount", "my-step"]
    assert completions("first ", "n", **known) == [
        "node.discount",
        'node["7"]',
        'node["bad\\u001b[2J"]',
        'node["my-step"]',
    ]
    assert completions("", "node", steps=['a"b'], inputs=()) == ['node["a\\"b"]']


def test_a_bare_step_name_gets_a_hint_with_its_expression() -> None:
    assert step_result_hint("discount[2].total", ["discount"]) == (
        transcribed("node.discount", "discount[2]")
    )
    assert step_result_hint("discounts", ["discount"]) is None


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_script_is_read_in_common_encodings_and_line_endings(encoding: str, end: str) -> None:
    saved = end.join(["# why?", "", " goto größe ", "back"]).encode(encoding)
    assert list(script_lines(io.BufferedReader(io.BytesIO(saved)))) == ["goto größe", "back"]


def test_a_script_that_is_not_unicode_is_rejected_with_the_line_number() -> None:
    saved = "# größe\nback\ngoto größe".encode("cp1252")
    with pytest.raises(DebugCommandError, check=transcribed("3", "UTF-8")):
        list(script_lines(io.BufferedReader(io.BytesIO(saved))))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_a_script_in_utf_16_is_refused_before_its_first_command(encoding: str) -> None:
    saved = "# why?\nback\n".encode(encoding)
    with pytest.raises(DebugCommandError, match="UTF-16"):
        next(script_lines(io.BufferedReader(io.BytesIO(saved))))


LOOP = {"waits_for": "loop"}
EVENT_ROWS: list[tuple[str, str, tuple[int, ...], dict[str, Any]]] = [
    ("step_waiting", "outer", (), LOOP),
    ("step_waiting", "inner", (0,), LOOP),
    ("step_waiting", "inner", (1,), LOOP),
    ("step_completed", "work", (1, 0), {}),
    ("step_completed", "work", (0, 0), {}),
    ("step_completed", "work", (1, 1), {}),
    ("step_completed", "inner", (1,), {}),
    ("step_completed", "outer", (), {}),
    ("step_waiting", "later", (), LOOP),
    ("step_waiting", "call", (1,), {"waits_for": "child one"}),
    ("step_waiting", "call", (1,), {"waits_for": "child two"}),
    ("step_waiting", "big", (), LOOP),
    ("loop_progress", "after_big", (), {"steps": ["tiny"]}),
]
EVENTS = [
    Event(seq, "", kind, step, path, None, detail)
    for seq, (kind, step, path, detail) in enumerate(EVENT_ROWS, 1)
]


def test_stepping_within_an_iteration_skips_other_iterations_and_later_loops() -> None:
    round = StepTarget("outer", (1,))
    assert [navigation.move_within_round(EVENTS, round, 4, by) for by in (1, 2, 99, -99)] == [6, 7, 7, 3]
    with pytest.raises(DebugCommandError, check=transcribed("outer[1]", "later")):
        navigation.move_within_round(EVENTS, round, 7, 1)
    assert [navigation.enclosing_loop(EVENTS, (1,), at).step for at in (7, 10)] == ["outer", "later"]


def test_reminders_are_iterations_of_their_approval() -> None:
    events = [
        Event(1, "", "question_reminded", "boss", (), None, {}),
        Event(2, "", "step_scheduled", "tell", (0,), None, {}),
    ]
    assert navigation.is_loop(events, StepTarget("boss"))
    assert navigation.enclosing_loop(events, (0,), 2) == StepTarget("boss", (0,))


def test_a_step_without_a_path_resolves_to_the_nearest_iteration() -> None:
    heres = [(), (1,), (1, 1)]
    assert [navigation.resolve_step(EVENTS, StepTarget("work"), here).path for here in heres] == [
        (0, 0),
        (1, 0),
        (1, 1),
    ]
    assert navigation.resolve_step(EVENTS, StepTarget("tiny", (1500,)), ()) == StepTarget("tiny", (1500,))
    with pytest.raises(DebugCommandError, check=transcribed("work[4]", "work[0][0]")):
        navigation.resolve_step(EVENTS, StepTarget("work", (4,)), ())
    with pytest.raises(DebugCommandError, check=transcribed("work")):
        navigation.resolve_step(EVENTS, StepTarget("wrok"), ())


def test_an_iteration_of_a_summarized_loop_is_shown_at_the_last_progress_event() -> None:
    assert navigation.last_progress(EVENTS, StepTarget("big", (1500,))) == EVENTS[-1]
    assert navigation.last_progress(EVENTS, StepTarget("outer", (7,))) is None
    events = [
        Event(5, "", "loop_progress", "big", (), None, {"done": done, "items": 2000}) for done in (2000, 1000)
    ]
    assert [navigation.event_with_all_rounds(EVENTS, each) for each in events] == [5, len(EVENTS)]


def test_into_selects_the_child_that_belongs_to_the_current_event() -> None:
    assert [navigation.child_of(EVENTS, StepTarget("call", (1,)), at) for at in (1, 10, 12)] == [
        "one",
        "one",
        "two",
    ]


def test_text_from_a_node_is_escaped_and_fits_the_terminal_width() -> None:
    nasty = "a\x1b[2J\n\x9b\u202e\ud83d" + "漢" * 200
    line = {
        "name": nasty,
        "value": nasty,
        "kind": "answer",
        "text": nasty,
        "execution": "e",
        "step": nasty,
        "event": 3,
    }
    origin = parse_lineage(line | {"from": [line | {"more": True}]})
    for shown in formatting.lineage_lines(origin, 60):
        assert shown.isprintable()
        assert cell_len(shown) <= 60
    assert formatting.one_line_value(nasty, None) == '"a\\u001b[2J\\n\\u009b\\u202e\\ud83d' + "漢" * 200 + '"'


def test_the_caret_is_aligned_after_wide_characters_and_in_long_lines() -> None:
    def error_lines(expression: str) -> list[str]:
        problem = {"detail": "expression: no", "position": expression.index("$")}
        return formatting.api_error_lines(ApiError(422, problem), expression, 60)[1:]

    for text, caret in map(error_lines, ["'漢字'\t+ $", "1 + " * 100 + "$ + 1"]):
        assert cell_len(text.partition("$")[0]) == caret.index("^") < 60


@pytest.mark.parametrize(
    ("last_event", "exact_until", "said"),
    [
        (0, None, transcribed()),
        (40, None, transcribed("40")),
        (39, 41, transcribed("39", "41")),
    ],
)
def test_an_unrecorded_event_gets_a_clear_message(
    last_event: int, exact_until: int | None, said: Transcribed
) -> None:
    error = NotRecorded(409, {"code": "not_recorded", "last_event": last_event, "exact_until": exact_until})
    assert formatting.api_error_lines(error, None, None)[0] == said


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("executions fork ID", transcribed("--at")),
        ("executions fork ID a --at 3", transcribed("--at")),
        ("executions fork ID --at 3 --path 1", transcribed("--path")),
        ("executions fork ID a --workflow w.json --version 2", transcribed("--workflow", "--version")),
        ("debug ID --at 0", transcribed()),
        ("debug ID --path x", transcribed()),
    ],
)
async def test_conflicting_options_are_rejected_before_any_request(
    command: Command, arguments: str, said: Transcribed
) -> None:
    status, _, err = await command(*arguments.split())
    assert status == 2
    assert err == said
