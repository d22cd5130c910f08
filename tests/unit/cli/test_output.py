"""Tests terminal output: the live step board, tables and durations."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from rich.console import Console

from cli.ui.event_output import event_line
from cli.ui.execution_output import StepCount, print_execution, steps_table
from cli.ui.step_board import StepBoard
from cli.ui.tables import plain_table
from cli.ui.text import age_text, duration_text, value_text
from tests.transcripts import transcribed
from thaiyyal.client import Event, Execution, Step
from thaiyyal.models import ExecutionError


def seen(board: Any, width: int = 100, *, soft_wrap: bool = False) -> str:
    with open("/dev/null", "w") as nowhere:
        console = Console(width=width, record=True, file=nowhere, force_terminal=True, soft_wrap=soft_wrap)
        console.print(board)
    return console.export_text()


def event(seq: int, kind: str, step: str | None = None, **more: Any) -> Event:
    return Event(seq=seq, time=f"2026-01-02T03:04:0{seq}.000Z", type=kind, step=step, **more)


def line_of(text: str, step: str) -> str:
    return next(line for line in text.splitlines() if f" {step} " in line)


def test_the_board_follows_the_events_of_each_step() -> None:
    board = StepBoard("e1", [("a", "number"), ("b", "delay"), ("c", "expression")])
    assert "· " in line_of(seen(board), "a")
    for number, (kind, step, more) in enumerate(
        [
            ("execution_accepted", None, {}),
            ("step_started", "a", {}),
            ("step_completed", "a", {}),
            (
                "step_waiting",
                "b",
                {"detail": {"until": datetime(2026, 1, 2, 3, 4, 9, tzinfo=UTC).timestamp()}},
            ),
            ("step_skipped", "c", {}),
        ]
    ):
        board.update(event(number, kind, step, **more))
    text = seen(board)
    assert "✓" in line_of(text, "a")
    assert "1.000 s" in line_of(text, "a")
    assert "waiting" in line_of(text, "b")
    assert "for 6.0 s" in line_of(text, "b")
    assert "skipped" in line_of(text, "c")
    assert "2/3" in text
    board.update(event(6, "timer_fired", "b"))
    board.update(event(7, "step_completed", "b"))
    board.update(event(8, "execution_completed"))
    assert board.status == "completed"
    assert "3/3" in seen(board)
    assert "for 6.0 s" not in seen(board)


def test_the_board_shows_attempt_errors_and_loop_progress() -> None:
    board = StepBoard("e1", [("a", "http"), ("loop", "for_each"), ("body", "http"), ("inner", "http")])
    board.update(event(1, "attempt_failed", "a", attempt=1, detail={"message": "no answer"}))
    board.update(event(2, "step_waiting", "loop"))
    for item in range(3):
        board.update(event(2, "step_started", "body", path=(item,)))
    board.update(event(3, "step_completed", "body", path=(0,)))
    board.update(event(4, "step_failed", "body", path=(2,)))
    board.update(event(4, "step_completed", "inner", path=(0, 1)))
    text = seen(board)
    assert "no answer" in line_of(text, "a")
    assert "queued" in line_of(text, "a")
    assert "└ body" in line_of(text, "body")
    assert "running" in line_of(text, "body")
    assert "2 of 3 items, 1 failed" in line_of(text, "body")
    assert "  └ inner" in line_of(text, "inner")
    assert "1/4" in text
    board.update(event(5, "step_completed", "body", path=(1,)))
    assert "failed" in line_of(seen(board), "body")


def test_a_long_workflow_shows_active_steps_and_counts_the_rest() -> None:
    board = StepBoard("e1", [(f"s{number:03}", "number") for number in range(100)])
    board.update(event(1, "step_started", "s090"))
    board.update(event(2, "step_failed", "s050"))
    text = seen(board)
    assert "running" in line_of(text, "s090")
    assert "✗" in line_of(text, "s050")
    assert "… and 76 more" in text


def test_a_narrow_screen_cuts_errors_and_never_ids() -> None:
    table = plain_table(("ID", "ERROR"), [("0" * 26, "a very long reason " * 10)])
    text = seen(table, width=60)
    assert "0" * 26 in text
    assert len(text.splitlines()[1].rstrip()) <= 60


def execution(status: str = "completed", *, done: int, total: int, steps: tuple[Step, ...] = ()) -> Execution:
    return Execution(
        id="e1", workflow_id="", workflow_version=None, status=status, node_results={}, final_output=None, error=None,
        created_at="", started_at=None, finished_at=None, priority=5, tags={}, steps_total=total, steps_done=done,
        steps=steps,
    )  # type: ignore[arg-type]  # fmt: skip


def test_the_summary_of_a_completed_execution_accounts_for_every_step() -> None:
    branch = StepCount()
    for number, name in enumerate("abc"):
        branch.update(event(number, "step_completed", name))
    branch.update(event(3, "step_skipped", "d"))
    assert branch.text(execution(done=3, total=4)) == "4 steps, 1 skipped"
    branch.update(event(4, "step_failed", "e"))
    assert branch.text(execution(done=3, total=5)) == "5 steps, 1 failed, 1 skipped"
    assert branch.text(execution("running", done=3, total=4)) == "3 of 4 steps"
    assert branch.text(execution("failed", done=3, total=9)) == "3 of 9 steps"

    loop = StepCount()
    loop.update(event(1, "step_completed", "each"))
    for item in range(12):
        loop.update(event(1, "step_completed", "parcel", path=(item,)))
    assert loop.text(execution(done=1, total=2)) == transcribed("2", "1", "12")
    summed_up = {"steps": ["parcel", "letter"], "items": 100_000, "done": 100_000}
    loop.update(event(2, "loop_progress", "each", detail=summed_up))
    assert loop.text(execution(done=1, total=3)) == "3 steps"


def test_steps_are_also_counted_from_a_fetched_execution() -> None:
    steps = tuple(
        Step(id=id, type="", status=status, path=path, attempt=1, started_at=None, finished_at=None, error=None,
             waits_for=None)
        for id, status, path in (("a", "completed", ()), ("b", "skipped", ()), ("c", "completed", (0,)),
                                 ("c", "completed", (1,)), ("d", "completed", (1,)))
    )  # type: ignore[arg-type]  # fmt: skip
    shown = execution(done=1, total=4, steps=steps)
    assert StepCount(steps).text(shown) == "4 steps, 1 skipped, 2 in loops: 3 runs"
    assert StepCount().text(execution(done=1, total=1)) == "1 step"


def test_a_failed_item_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    item = '{"id": "[b]C-3"}'
    error = ExecutionError("expression", "division by zero", "share", (137,), "share[137]", item)
    print_execution(replace(execution("failed", done=0, total=2), error=error))
    assert f"error     division by zero (expression)\nat        share[137]: {item}" in capsys.readouterr().out


def test_ids_codes_and_paths_are_never_wrapped_or_dropped() -> None:
    headings = ("ID", "WORKFLOW", "CODE", "ERROR", "DETAIL")
    path = "/data/of the shop/with a long name/and more"
    table = plain_table(headings, [("0" * 26, "w" * 40, "c" * 20, "why " * 30, f"5 GiB free under {path}")])
    heading, line = (row.rstrip() for row in seen(table, 60, soft_wrap=True).splitlines()[:2])
    assert heading.split() == list(headings)
    assert {"0" * 26, "w" * 40, "c" * 20} < set(line.split())
    assert path in line


def test_names_with_wide_characters_are_not_truncated() -> None:
    table = plain_table(("ID", "WORKFLOW"), [("0" * 26, "請求書の支払い")])
    assert "請求書の支払い" in seen(table, 30, soft_wrap=True)


def test_the_least_important_columns_are_dropped_on_a_narrow_screen() -> None:
    rows = [("0" * 26, "w" * 20, "3", "why " * 30)]
    table = plain_table(("ID", "WORKFLOW", "TRIES", "ERROR"), rows, width=64, drops=("TRIES",))
    assert seen(table, width=64).split()[:3] == ["ID", "WORKFLOW", "ERROR"]
    assert "TRIES" in seen(
        plain_table(("ID", "WORKFLOW", "TRIES", "ERROR"), rows, width=70, drops=("TRIES",))
    )


@pytest.mark.parametrize(
    ("moment", "text"),
    [
        ("2026-01-02T03:04:05Z", "0 s ago"),
        ("2026-01-02T03:03:35Z", "30 s ago"),
        ("2026-01-02T02:34:05Z", "30 min ago"),
        ("2026-01-01T23:04:05Z", "4 h ago"),
        ("2025-12-30T03:04:05Z", "3 d ago"),
        (None, ""),
    ],
)
def test_ages_are_rounded_to_one_unit(moment: str | None, text: str) -> None:
    assert age_text(moment, datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)) == text


@pytest.mark.parametrize(
    ("finished", "text"),
    [
        ("2026-01-02T03:04:05.250Z", "0.250 s"),
        ("2026-01-02T03:04:25.250Z", "20.2 s"),
        ("2026-01-02T03:06:06Z", "2 min 1 s"),
        ("2026-01-02T05:04:05Z", "2 h 0 min"),
    ],
)
def test_durations_have_the_precision_that_matters(finished: str, text: str) -> None:
    assert duration_text("2026-01-02T03:04:05.000Z", finished) == text


def test_values_are_cut_to_one_line() -> None:
    assert value_text({"a": "ü"}) == '{"a": "ü"}'
    assert value_text("x" * 200, width=10) == '"xxxxxxxx…'


def test_an_event_is_one_line() -> None:
    found = event_line(event(1, "step_started", "a", path=(2, 0), attempt=3))
    assert found == "2026-01-02T03:04:01.000Z  step_started  a[2][0]  attempt 3"
    assert event_line(event(2, "execution_failed", detail={"message": "boom"})).endswith(
        "execution_failed  boom"
    )


def test_control_characters_in_an_error_message_are_replaced(
    capsys: pytest.CaptureFixture[str],
) -> None:
    message = "HTTP 500: \x1b[2Jgone\nfor\tgood"
    line = "HTTP 500:  [2Jgone for good"
    assert event_line(event(1, "step_failed", "a", detail={"message": message})).endswith(f"a  {line}")
    rows = seen(plain_table(("STEP", "ERROR"), [("a", message)])).splitlines()
    assert rows[1].rstrip() == f"a     {line}"
    error = ExecutionError(code="http_status", message=message, node="a")
    print_execution(replace(execution("failed", done=0, total=1), error=error))
    assert "error     HTTP 500:  [2Jgone\nfor" in capsys.readouterr().out


def test_the_board_shows_the_progress_of_a_summarized_loop() -> None:
    board = StepBoard("e1", [("loop", "for_each"), ("body", "http"), ("inner", "http")])
    about = {"steps": ["body", "inner"], "items": 100_000, "failed": 2}
    board.update(event(1, "loop_progress", "loop", detail={**about, "done": 3000}))
    assert "3,000 of 100,000 items, 2 failed" in line_of(seen(board), "loop")
    assert "running" in line_of(seen(board), "inner")
    board.update(event(2, "loop_progress", "loop", detail={**about, "done": 100_000}))
    assert "completed" in line_of(seen(board), "body")


def test_a_summary_of_a_long_loop_shows_its_failed_items() -> None:
    def of(item: int) -> Step:
        return Step(
            id="pay", type="http", status="failed" if item == 700 else "completed", path=(item,), attempt=1
        )

    found = execution(done=1, total=1, steps=tuple(of(item) for item in range(1000)))
    table = seen(steps_table(found, items_max=20))
    assert "pay[700]" in table
    assert "and 980 more items" in table
    assert len(table.splitlines()) == 22
    assert len(seen(steps_table(found)).splitlines()) == 1001
