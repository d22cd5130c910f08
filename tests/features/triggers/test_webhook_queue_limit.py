"""The limit on a webhook's queued executions, which is three in these tests."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import json as msgspec_json

from node.coordinator.state.effects import CommandRefused
from node.features.triggers import queries as q
from node.features.triggers.definition import UNLIMITED, definition_of
from node.features.triggers.rows import SCHEDULE_PROGRESS
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import run_request
from node.language import codec
from node.language.messages import Concurrency
from tests.features.triggers.state_driver import NOT_DUE, ScheduleDriver
from tests.features.triggers.test_backlog import limit_workflow, running
from tests.features.triggers.test_state_invariants import A


def with_hook(concurrency: dict[str, Any], *, is_webhook: bool = True) -> ScheduleDriver:
    play = ScheduleDriver(b"")
    text = msgspec_json.encode({"workflow": "work", "when": {"hook": True}, "concurrency": concurrency})
    assert play.ask(q.PutSchedule(*A, text, None, None, codec.encode("token"), "", is_webhook)) is not None
    return play


def deliver(play: ScheduleDriver, count: int) -> list[str]:
    """Send deliveries, and return "accepted" or the code of the refusal for each."""
    definition, answers = definition_of(SCHEDULES.of(play.state)[A].definition), []
    for _ in range(count):
        since = SCHEDULE_PROGRESS.of(play.state)[A].since
        request = run_request(*A, definition, b"", time=play.wall(), since=since, claim=NOT_DUE)
        answers.append(play.do(play.start(request)))
    return [each.code if isinstance(each, CommandRefused) else "accepted" for each in answers]


@pytest.mark.parametrize("concurrency", [{"max": UNLIMITED}, {"max": 100}, {"max": 100, "on_full": "reject"}])
def test_executions_that_wait_for_the_workflows_limit_count(concurrency: dict[str, Any]) -> None:
    play = with_hook(concurrency)
    limit_workflow(play, Concurrency(1, "'k'"))
    assert deliver(play, 5) == ["accepted"] * 4 + ["overloaded"]
    [id] = running(play)
    play.end(play.state.executions[id], well=True)
    assert deliver(play, 2) == ["accepted", "overloaded"]


def test_started_executions_neither_count_nor_are_visited_again() -> None:
    play = with_hook({"max": UNLIMITED})
    assert deliver(play, 10) == ["accepted"] * 10
    assert [len(runs) for runs in play.state.runs_maybe_waiting.values()] == [1]


def test_started_executions_do_not_hide_the_queued_ones_before_them() -> None:
    play = with_hook({"max": UNLIMITED})
    unlimited = play.plan
    limit_workflow(play, Concurrency(1, "'k'"))
    limited = play.plan
    for plan, count in ((limited, 3), (unlimited, 5), (limited, 1)):
        play.plan = plan
        assert deliver(play, count) == ["accepted"] * count
    assert deliver(play, 1) == ["overloaded"]


def test_a_schedule_with_a_hook_counts_only_the_executions_that_wait_for_its_own_limit() -> None:
    play = with_hook({"max": 5}, is_webhook=False)
    limit_workflow(play, Concurrency(1, "'k'"))
    assert deliver(play, 9) == ["accepted"] * 8 + ["overloaded"]
