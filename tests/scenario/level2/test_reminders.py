"""What happens while a question is open: reminders, deputies, handing on, asking back."""

from __future__ import annotations

from typing import Any

import pytest

from node.caller import Caller, acting_as
from node.coordinator.operations import PauseOperation, ResumeOperation
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.approval_requests import reminders_max, talk_max
from node.coordinator.run.approvals.decisions import awaited_now, waiting_attempt_key
from node.coordinator.state.executions.approval_request import CLARIFICATION_REQUESTED, DELEGATED, REPLIED
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.limits import Limits
from node.errors import Conflict, RequestInvalid
from node.features.approvals.conversations.queries import PostApprovalMessageMutation
from node.language import codec
from node.language.steps.base import StepFailed, StepType
from tests.level2_rig import Level2, level2, output
from tests.scenario.level2.test_decisions import ANN, BOB, EVE, YES, send, waits
from tests.scenario.level2.test_questions import FINANCE, answer, listed, question
from tests.scenario.level2.test_running import edges, node
from tests.scenario.level2.test_several_deciders import NAME, SUE, asks, waiting
from tests.transcripts import transcribed
from tests.waiting import until

HOUR = 3600.0


class Mail:
    """A step type that keeps what it is to send."""

    def __init__(self, *, fails: bool = False) -> None:
        self.sent: list[Any] = []
        self.keys: list[str] = []

        def run(step: Any, inputs: Any, state: Any, services: Any) -> None:
            self.sent.append(step.data.get("what", inputs[0]))
            self.keys.append(state.idempotency_key)
            if fails:
                raise StepFailed("the mail server is down", retryable=False)

        self.types = {"mail": StepType("mail", (), "write", run, needs_data=False)}


def reminds(step: dict[str, Any] | None = None, **approval: Any) -> dict[str, Any]:
    payload = asks(**approval)
    step = step or node("tell", "mail")
    return {"nodes": [*payload["nodes"], step], "edges": payload["edges"] + edges("boss.remind>tell")}


async def later(it: Level2, id: str, seconds: float) -> None:
    """So much time passes at once, and all runs that can."""
    clock = it.engine.cluster_clock
    clock.not_before(clock.now() + seconds + 0.02)
    it.engine.leader.timers.recheck()
    await it.engine.propose(c.DropDefinitions([]))  # behind the timers that have rung
    x = it.engine.state.executions.get(id)
    await until(lambda: x is None or not x.active)


async def say(
    it: Level2, id: str, who: Caller, kind: str, text: str = "", to: str = "", key: str = ""
) -> None:
    with acting_as(who):
        await PostApprovalMessageMutation(
            id, "boss", (), kind, to, codec.encode(text) if text else None, key
        ).execute(it.engine, False)
    await later(it, id, 0)


async def events(it: Level2, id: str) -> list[tuple[str, str | None]]:
    x, plan = await it.engine.live_or_ended(id)
    return [(event.type, event.step) for event in expand(x.journal, plan)]


async def test_the_steps_behind_remind_run_each_time_until_somebody_answers() -> None:
    mail = Mail()
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(title="Pay?", approvers=["ann"], remind="24h"))
        await later(it, id, 23 * HOUR)
        assert mail.sent == []
        for hours in (1, 24):
            await later(it, id, hours * HOUR)
        assert [(one["kind"], one["count"], one["title"], one["to"]) for one in mail.sent] == [
            ("reminded", 1, "Pay?", ["ann"]),
            ("reminded", 2, "Pay?", ["ann"]),
        ]
        assert len(set(mail.keys)) == 2, "each reminder is a write of its own"
        assert [one["kind"] for one in (await question(it, id))["talk"]] == ["reminded"] * 2
        await send(it, id, NAME, YES, ANN)
        assert output(await it.end(id))["approved"] is True
        assert (await events(it, id)).count(("question_reminded", "boss")) == 2
        assert len(it.engine.leader.timers) == 0


async def test_a_reminder_that_fails_does_not_end_the_question() -> None:
    mail = Mail(fails=True)
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(remind="1h"))
        for _ in range(2):
            await later(it, id, HOUR)
        assert (len(mail.sent), waits(it, id)) == (2, [NAME])
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"
        assert (await events(it, id)).count(("step_failed", "tell")) == 2


async def test_an_answer_stops_a_reminder_that_is_under_way() -> None:
    async with level2() as it:
        id = await waiting(it, reminds(node("tell", "delay", duration="30d"), remind="1h"))
        await later(it, id, HOUR)
        assert it.engine.state.executions[id].parked == 2
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"
        assert len(it.engine.leader.timers) == 0


async def test_nobody_is_reminded_when_the_time_is_over_or_while_it_is_paused() -> None:
    mail = Mail()
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(remind="24h", timeout="72h"))
        await it.engine.operate(id, PauseOperation("", ""))
        await later(it, id, 24 * HOUR)
        await it.engine.operate(id, ResumeOperation("", ""))
        for _ in range(2):
            await later(it, id, 24 * HOUR)
        assert output(await it.end(id))["path"] == "timeout"
        assert [one["count"] for one in mail.sent] == [1]


async def test_reminders_are_bounded_and_do_not_fill_the_history() -> None:
    mail = Mail()
    async with level2(step_types=mail.types, limits=Limits(journal_max=60)) as it:
        id = await waiting(it, reminds(remind="1h"))
        await later(it, id, 50 * HOUR)
        await later(it, id, 0)
        assert len(mail.sent) == 1, "those that were missed are not made up for"
        for _ in range(reminders_max + 2):
            await later(it, id, HOUR)
        assert len(mail.sent) == reminders_max
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"


async def test_in_a_loop_a_reminder_sees_its_item_and_earlier_results() -> None:
    mail = Mail()
    steps = [
        node("shop", "set", values={"name": "A"}),
        node("each", "for_each", items=["x", "y"]),
        node("boss", "approval", remind="1h"),
        node("tell", "mail", what="{{ node.shop.name }} {{ loop.outer.item }} {{ input.count }}"),
    ]
    async with level2(step_types=mail.types) as it:
        id = (await it.start({"nodes": steps, "edges": edges("each.item>boss", "boss.remind>tell")})).id
        await until(lambda: it.engine.state.executions[id].parked == 2)
        await later(it, id, HOUR)
        await answer(it, id, YES, ANN, (0,))
        await later(it, id, HOUR)
        await answer(it, id, YES, ANN, (1,))
        assert [one["approved"] for one in output(await it.end(id))["results"]] == [True, True]
        assert sorted(mail.sent) == ["A x 1", "A y 1", "A y 2"]


async def test_an_item_that_is_tried_again_reminds_under_new_keys() -> None:
    mail = Mail()
    steps = [
        node("each", "for_each", items=["x"]),
        node("again", "retry", max_attempts=2, initial_delay="1ms"),
        node("boss", "approval", remind="1h"),
        node("tell", "mail"),
        node("go", "wait_signal", name="go"),
        node("book", "book"),
    ]
    booked: list[Any] = []

    def book(*_: Any) -> None:
        booked.append(None)
        if len(booked) == 1:
            raise StepFailed("the books are closed", retryable=True)

    ways = edges("each.item>boss", "boss.remind>tell", "each.item>go", "go>book", "each.done>again")
    types = {**mail.types, "book": StepType("book", (), "write", book, needs_data=False)}
    async with level2(step_types=types) as it:
        id = (await it.start({"nodes": steps, "edges": ways})).id
        x = it.engine.state.executions[id]
        await until(lambda: awaited_now(x) == {NAME, "go"})
        await later(it, id, HOUR)
        await send(it, id, "go", None, ANN)
        await until(lambda: len(booked) == 2 and NAME in awaited_now(x))
        await later(it, id, HOUR)
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"
        assert len(set(mail.keys)) == len(mail.keys) == 2, mail.keys


async def test_deputies_may_answer_too_after_their_time() -> None:
    mail = Mail()
    escalate = {"after": "48h", "to": ["group:{{ 'finance' }}"]}
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(approvers=["ann"], escalate=escalate, remind="50h"))
        await later(it, id, 47 * HOUR)
        with pytest.raises(RequestInvalid, check=transcribed("ann")):
            await send(it, id, NAME, YES, FINANCE)
        for hours in (1, 2):
            await later(it, id, hours * HOUR)
        assert [(one["kind"], one["to"]) for one in mail.sent] == [
            ("escalated", ["group:finance"]),
            ("reminded", ["ann", "group:finance"]),
        ]
        assert [len(await listed(it, who)) for who in (ANN, FINANCE, EVE)] == [1, 1, 0]
        await send(it, id, NAME, YES, FINANCE)
        assert output(await it.end(id))["by"] == FINANCE.subject
        assert (await question(it, id))["talk"][0]["to"] == "group:finance"


async def test_a_question_is_handed_on_by_who_may_answer_it() -> None:
    mail = Mail()
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(approvers=["ann"]))
        with pytest.raises(RequestInvalid, check=transcribed("ann")):
            await say(it, id, BOB, DELEGATED, to="eve")
        with pytest.raises(RequestInvalid, check=transcribed()):
            await say(it, id, ANN, DELEGATED, to="ann")
        for _ in range(2):
            await say(it, id, ANN, DELEGATED, "yours", "eve", key="once")
        assert [(one["kind"], one["by"], one["to"], one["text"]) for one in mail.sent] == [
            ("handed_on", ANN.subject, ["eve"], "yours")
        ]
        assert [len(await listed(it, who)) for who in (ANN, EVE)] == [0, 1]
        assert (await question(it, id, ANN))["may_answer"], "a name that was mistyped strands nothing"
        await send(it, id, NAME, YES, EVE)
        await it.end(id)
        with pytest.raises(Conflict, check=transcribed()):
            await say(it, id, ANN, DELEGATED, to="eve")


async def test_where_several_decide_handing_on_gives_nobody_a_second_vote() -> None:
    async with level2() as it:
        payload = asks(approvers=["ann", "group:finance"], needed=2, not_starter=True)
        id = await waiting(it, payload, by=Caller("jwt:sue", "default", "operator", "jwt"))
        await send(it, id, NAME, YES, BOB)
        with pytest.raises(Conflict, check=transcribed()):
            await say(it, id, BOB, DELEGATED, to="eve")
        for to in ("group:all", "sue", "bob@example.org", "ann"):
            with pytest.raises(RequestInvalid, check=transcribed()):
                await say(it, id, FINANCE, DELEGATED, to=to)
        await say(it, id, ANN, DELEGATED, to="eve")
        with pytest.raises(RequestInvalid, check=transcribed()):
            await say(it, id, FINANCE, DELEGATED, to="eve")
        await say(it, id, EVE, DELEGATED, to="ann")
        assert [(await question(it, id, who))["may_answer"] for who in (ANN, EVE)] == [True, False]
        await send(it, id, NAME, YES, ANN)
        assert [one["by"] for one in output(await it.end(id))["decisions"]] == [BOB.subject, ANN.subject]


async def has_no_vote(it: Level2, id: str, who: Caller, *values: str) -> None:
    """Nor does that count which the leader has judged a moment before."""
    assert (await question(it, id, who))["why_not"] == transcribed(*values)
    x = it.engine.state.executions[id]
    place, by = waiting_attempt_key(x, x.attempts[0]), who.subject
    for judged_before in (
        c.Signal(id, NAME, codec.encode({**YES, "by": by}), None, by, place),
        c.PostApprovalMessage(id, "boss", place, DELEGATED, by, "joe", None, ""),
    ):
        with pytest.raises(Conflict):
            await it.engine.propose(judged_before)


@pytest.mark.parametrize(("first", "second"), [(ANN, EVE), (EVE, ANN)])
async def test_a_vote_that_was_handed_on_is_of_whoever_answers_first(first: Caller, second: Caller) -> None:
    async with level2() as it:
        id = await waiting(it, asks(approvers=["ann", "group:finance"], needed=2))
        await say(it, id, ANN, DELEGATED, to="eve")
        await send(it, id, NAME, YES, first)
        await has_no_vote(it, id, second, first.subject)
        await send(it, id, NAME, YES, FINANCE)
        assert [one["by"] for one in output(await it.end(id))["decisions"]] == [
            first.subject,
            FINANCE.subject,
        ]


async def test_a_vote_that_is_handed_on_anew_is_taken_from_all_who_had_it_since() -> None:
    async with level2() as it:
        id = await waiting(it, asks(approvers=["ann", "group:finance"], needed=3))
        for who, to in ((ANN, "eev"), (ANN, "eve"), (EVE, "sue"), (ANN, "bob@example.org")):
            await say(it, id, who, DELEGATED, to=to)
        await has_no_vote(it, id, EVE)
        x = it.engine.state.executions[id]
        to_one_who_has = c.PostApprovalMessage(
            id, "boss", waiting_attempt_key(x, x.attempts[0]), DELEGATED, "jwt:fay", "ann", None, ""
        )
        with pytest.raises(Conflict, check=transcribed()):
            await it.engine.propose(to_one_who_has)
        await send(it, id, NAME, YES, BOB)
        await has_no_vote(it, id, ANN)
        await say(it, id, FINANCE, DELEGATED, to="eve")
        await send(it, id, NAME, YES, EVE)
        assert [one["by"] for one in (await question(it, id))["decisions"]] == [BOB.subject, EVE.subject]


async def test_whoever_started_it_is_asked_back_and_replies() -> None:
    mail = Mail()
    async with level2(step_types=mail.types) as it:
        id = await waiting(it, reminds(approvers=["ann"]), by=SUE)
        with pytest.raises(Conflict, check=transcribed("boss")):
            await say(it, id, SUE, REPLIED, "well")
        await say(it, id, ANN, CLARIFICATION_REQUESTED, "Which order?")
        assert [(one["may_answer"], one["may_reply"]) for one in await listed(it, SUE)] == [(False, True)]
        with pytest.raises(RequestInvalid, check=transcribed()):
            await say(it, id, EVE, REPLIED, "mine")
        await say(it, id, SUE, REPLIED, "The last one")
        assert await listed(it, SUE) == []
        said = [("asked_back", SUE.subject, "Which order?"), ("replied", ANN.subject, "The last one")]
        assert [(one["kind"], *one["to"], one["text"]) for one in mail.sent] == said
        assert [(one["kind"], one["to"], one["text"]) for one in (await question(it, id))["talk"]] == said
        assert {("question_asked_back", "boss"), ("question_replied", "boss")} <= set(await events(it, id))

        for _ in range(talk_max - 2):
            await say(it, id, ANN, CLARIFICATION_REQUESTED, "And?")
        with pytest.raises(Conflict, check=transcribed()):
            await say(it, id, ANN, CLARIFICATION_REQUESTED, "And?")
        await say(it, id, SUE, REPLIED, "Nothing else")
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"


async def test_nobody_is_asked_back_where_nobody_has_started_it() -> None:
    async with level2() as it:
        id = await waiting(it, asks())
        with pytest.raises(Conflict, check=transcribed()):
            await say(it, id, ANN, CLARIFICATION_REQUESTED, "Why?")
