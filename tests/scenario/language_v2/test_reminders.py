"""Reminders, escalation, delegation and clarification requests while an approval is open."""

from __future__ import annotations

from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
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
from tests.scenario.language_v2.test_approval_forms import (
    FINANCE,
    get_approval,
    list_approvals,
    send_decision,
)
from tests.scenario.language_v2.test_decisions import ANN, BOB, EVE, YES, send, waits
from tests.scenario.language_v2.test_execution import edges, node
from tests.scenario.language_v2.test_multiple_approvers import NAME, SUE, approval_workflow, waiting
from tests.support.rigs.language_v2_rig import LanguageV2Rig, output, v2
from tests.transcripts import transcribed
from tests.waiting import until

HOUR = 3600.0


class Mail:
    """Provides a `mail` step type, and records the messages that it would send."""

    def __init__(self, *, fails: bool = False) -> None:
        self.sent: list[Any] = []
        self.keys: list[str] = []

        def run(step: Any, inputs: Any, state: Any, services: Any) -> None:
            self.sent.append(step.data.get("what", inputs[0]))
            self.keys.append(state.idempotency_key)
            if fails:
                raise StepFailed("the mail server is down", retryable=False)

        self.types = {"mail": StepType("mail", (), "write", run, needs_data=False)}


def reminder_workflow(step: dict[str, Any] | None = None, **approval: Any) -> dict[str, Any]:
    payload = approval_workflow(**approval)
    step = step or node("tell", "mail")
    return {"nodes": [*payload["nodes"], step], "edges": payload["edges"] + edges("boss.remind>tell")}


async def advance_time(it: LanguageV2Rig, id: str, seconds: float) -> None:
    """Advance the cluster time by `seconds`, and wait until no step is runnable."""
    clock = it.engine.cluster_clock
    clock.not_before(clock.now() + seconds + 0.02)
    it.engine.leader.timers.recheck()
    await it.engine.commands.propose(c.DropDefinitions([]))  # commits after the timers that fired
    x = it.engine.state.executions.get(id)
    await until(lambda: x is None or not x.active)


async def post_message(
    it: LanguageV2Rig, id: str, who: Caller, kind: str, text: str = "", to: str = "", key: str = ""
) -> None:
    with acting_as(who):
        await PostApprovalMessageMutation(
            id, "boss", (), kind, to, codec.encode(text) if text else None, key
        ).execute(it.engine, False)
    await advance_time(it, id, 0)


async def events(it: LanguageV2Rig, id: str) -> list[tuple[str, str | None]]:
    x, plan = await it.engine.executions.live_or_ended(id)
    return [(event.type, event.step) for event in expand(x.journal, plan)]


async def test_the_steps_on_the_remind_port_run_each_interval_until_somebody_decides() -> None:
    mail = Mail()
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(title="Pay?", approvers=["ann"], remind="24h"))
        await advance_time(it, id, 23 * HOUR)
        assert mail.sent == []
        for hours in (1, 24):
            await advance_time(it, id, hours * HOUR)
        assert [(one["kind"], one["count"], one["title"], one["to"]) for one in mail.sent] == [
            ("reminded", 1, "Pay?", ["ann"]),
            ("reminded", 2, "Pay?", ["ann"]),
        ]
        assert len(set(mail.keys)) == 2, "each reminder is a write of its own"
        assert [one["kind"] for one in (await get_approval(it, id))["talk"]] == ["reminded"] * 2
        await send(it, id, NAME, YES, ANN)
        assert output(await it.end(id))["approved"] is True
        assert (await events(it, id)).count(("question_reminded", "boss")) == 2
        assert len(it.engine.leader.timers) == 0


async def test_a_failed_reminder_does_not_end_the_approval() -> None:
    mail = Mail(fails=True)
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(remind="1h"))
        for _ in range(2):
            await advance_time(it, id, HOUR)
        assert (len(mail.sent), waits(it, id)) == (2, [NAME])
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"
        assert (await events(it, id)).count(("step_failed", "tell")) == 2


async def test_a_decision_stops_a_running_reminder() -> None:
    async with v2() as it:
        id = await waiting(it, reminder_workflow(node("tell", "delay", duration="30d"), remind="1h"))
        await advance_time(it, id, HOUR)
        assert it.engine.state.executions[id].parked == 2
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"
        assert len(it.engine.leader.timers) == 0


async def test_no_reminder_is_sent_after_the_timeout_or_during_a_pause() -> None:
    mail = Mail()
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(remind="24h", timeout="72h"))
        await it.engine.operations.execute(id, PauseOperation("", ""))
        await advance_time(it, id, 24 * HOUR)
        await it.engine.operations.execute(id, ResumeOperation("", ""))
        for _ in range(2):
            await advance_time(it, id, 24 * HOUR)
        assert output(await it.end(id))["path"] == "timeout"
        assert [one["count"] for one in mail.sent] == [1]


async def test_reminders_are_bounded_and_do_not_fill_the_history() -> None:
    mail = Mail()
    async with v2(step_types=mail.types, limits=Limits(journal_max=60)) as it:
        id = await waiting(it, reminder_workflow(remind="1h"))
        await advance_time(it, id, 50 * HOUR)
        await advance_time(it, id, 0)
        assert len(mail.sent) == 1, "those that were missed are not made up for"
        for _ in range(reminders_max + 2):
            await advance_time(it, id, HOUR)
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
    async with v2(step_types=mail.types) as it:
        id = (await it.start({"nodes": steps, "edges": edges("each.item>boss", "boss.remind>tell")})).id
        await until(lambda: it.engine.state.executions[id].parked == 2)
        await advance_time(it, id, HOUR)
        await send_decision(it, id, YES, ANN, (0,))
        await advance_time(it, id, HOUR)
        await send_decision(it, id, YES, ANN, (1,))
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
    async with v2(step_types=types) as it:
        id = (await it.start({"nodes": steps, "edges": ways})).id
        x = it.engine.state.executions[id]
        await until(lambda: awaited_now(x) == {NAME, "go"})
        await advance_time(it, id, HOUR)
        await send(it, id, "go", None, ANN)
        await until(lambda: len(booked) == 2 and NAME in awaited_now(x))
        await advance_time(it, id, HOUR)
        await send(it, id, NAME, YES, ANN, at=("boss", (0,)))
        assert (await it.end(id)).status == "completed"
        assert len(set(mail.keys)) == len(mail.keys) == 2, mail.keys


async def test_escalation_approvers_may_decide_after_the_escalation_delay() -> None:
    mail = Mail()
    escalate = {"after": "48h", "to": ["group:{{ 'finance' }}"]}
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(approvers=["ann"], escalate=escalate, remind="50h"))
        await advance_time(it, id, 47 * HOUR)
        with pytest.raises(RequestInvalid, check=transcribed("ann")):
            await send(it, id, NAME, YES, FINANCE)
        for hours in (1, 2):
            await advance_time(it, id, hours * HOUR)
        assert [(one["kind"], one["to"]) for one in mail.sent] == [
            ("escalated", ["group:finance"]),
            ("reminded", ["ann", "group:finance"]),
        ]
        assert [len(await list_approvals(it, who)) for who in (ANN, FINANCE, EVE)] == [1, 1, 0]
        await send(it, id, NAME, YES, FINANCE)
        assert output(await it.end(id))["by"] == FINANCE.subject
        assert (await get_approval(it, id))["talk"][0]["to"] == "group:finance"


async def test_only_an_approver_may_delegate_an_approval() -> None:
    mail = Mail()
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(approvers=["ann"]))
        with pytest.raises(RequestInvalid, check=transcribed("ann")):
            await post_message(it, id, BOB, DELEGATED, to="eve")
        with pytest.raises(RequestInvalid, check=transcribed()):
            await post_message(it, id, ANN, DELEGATED, to="ann")
        for _ in range(2):
            await post_message(it, id, ANN, DELEGATED, "yours", "eve", key="once")
        assert [(one["kind"], one["by"], one["to"], one["text"]) for one in mail.sent] == [
            ("handed_on", ANN.subject, ["eve"], "yours")
        ]
        assert [len(await list_approvals(it, who)) for who in (ANN, EVE)] == [0, 1]
        assert (await get_approval(it, id, ANN))["may_answer"], "a name that was mistyped strands nothing"
        await send(it, id, NAME, YES, EVE)
        await it.end(id)
        with pytest.raises(Conflict, check=transcribed()):
            await post_message(it, id, ANN, DELEGATED, to="eve")


async def test_delegation_gives_nobody_a_second_vote() -> None:
    async with v2() as it:
        payload = approval_workflow(approvers=["ann", "group:finance"], needed=2, not_starter=True)
        id = await waiting(it, payload, by=Caller("jwt:sue", "default", "operator", "jwt"))
        await send(it, id, NAME, YES, BOB)
        with pytest.raises(Conflict, check=transcribed()):
            await post_message(it, id, BOB, DELEGATED, to="eve")
        for to in ("group:all", "sue", "bob@example.org", "ann"):
            with pytest.raises(RequestInvalid, check=transcribed()):
                await post_message(it, id, FINANCE, DELEGATED, to=to)
        await post_message(it, id, ANN, DELEGATED, to="eve")
        with pytest.raises(RequestInvalid, check=transcribed()):
            await post_message(it, id, FINANCE, DELEGATED, to="eve")
        await post_message(it, id, EVE, DELEGATED, to="ann")
        assert [(await get_approval(it, id, who))["may_answer"] for who in (ANN, EVE)] == [True, False]
        await send(it, id, NAME, YES, ANN)
        assert [one["by"] for one in output(await it.end(id))["decisions"]] == [BOB.subject, ANN.subject]


async def assert_cannot_vote(it: LanguageV2Rig, id: str, who: Caller, *values: str) -> None:
    """Assert that `who` cannot vote or delegate, even with a command that the leader has already validated."""
    assert (await get_approval(it, id, who))["why_not"] == transcribed(*values)
    x = it.engine.state.executions[id]
    place, by = waiting_attempt_key(x, x.attempts[0]), who.subject
    for prevalidated in (
        c.Signal(id, NAME, codec.encode({**YES, "by": by}), None, by, place),
        c.PostApprovalMessage(id, "boss", place, DELEGATED, by, "joe", None, ""),
    ):
        with pytest.raises(Conflict):
            await it.engine.commands.propose(prevalidated)


@pytest.mark.parametrize(("first", "second"), [(ANN, EVE), (EVE, ANN)])
async def test_a_delegated_vote_belongs_to_whoever_decides_first(first: Caller, second: Caller) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(approvers=["ann", "group:finance"], needed=2))
        await post_message(it, id, ANN, DELEGATED, to="eve")
        await send(it, id, NAME, YES, first)
        await assert_cannot_vote(it, id, second, first.subject)
        await send(it, id, NAME, YES, FINANCE)
        assert [one["by"] for one in output(await it.end(id))["decisions"]] == [
            first.subject,
            FINANCE.subject,
        ]


async def test_delegating_a_vote_again_revokes_it_from_all_earlier_delegates() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(approvers=["ann", "group:finance"], needed=3))
        for who, to in ((ANN, "eev"), (ANN, "eve"), (EVE, "sue"), (ANN, "bob@example.org")):
            await post_message(it, id, who, DELEGATED, to=to)
        await assert_cannot_vote(it, id, EVE)
        x = it.engine.state.executions[id]
        to_one_who_has = c.PostApprovalMessage(
            id, "boss", waiting_attempt_key(x, x.attempts[0]), DELEGATED, "jwt:fay", "ann", None, ""
        )
        with pytest.raises(Conflict, check=transcribed()):
            await it.engine.commands.propose(to_one_who_has)
        await send(it, id, NAME, YES, BOB)
        await assert_cannot_vote(it, id, ANN)
        await post_message(it, id, FINANCE, DELEGATED, to="eve")
        await send(it, id, NAME, YES, EVE)
        assert [one["by"] for one in (await get_approval(it, id))["decisions"]] == [BOB.subject, EVE.subject]


async def test_the_initiator_is_asked_for_clarification_and_replies() -> None:
    mail = Mail()
    async with v2(step_types=mail.types) as it:
        id = await waiting(it, reminder_workflow(approvers=["ann"]), by=SUE)
        with pytest.raises(Conflict, check=transcribed("boss")):
            await post_message(it, id, SUE, REPLIED, "well")
        await post_message(it, id, ANN, CLARIFICATION_REQUESTED, "Which order?")
        assert [(one["may_answer"], one["may_reply"]) for one in await list_approvals(it, SUE)] == [
            (False, True)
        ]
        with pytest.raises(RequestInvalid, check=transcribed()):
            await post_message(it, id, EVE, REPLIED, "mine")
        await post_message(it, id, SUE, REPLIED, "The last one")
        assert await list_approvals(it, SUE) == []
        said = [("asked_back", SUE.subject, "Which order?"), ("replied", ANN.subject, "The last one")]
        assert [(one["kind"], *one["to"], one["text"]) for one in mail.sent] == said
        assert [(one["kind"], one["to"], one["text"]) for one in (await get_approval(it, id))["talk"]] == said
        assert {("question_asked_back", "boss"), ("question_replied", "boss")} <= set(await events(it, id))

        for _ in range(talk_max - 2):
            await post_message(it, id, ANN, CLARIFICATION_REQUESTED, "And?")
        with pytest.raises(Conflict, check=transcribed()):
            await post_message(it, id, ANN, CLARIFICATION_REQUESTED, "And?")
        await post_message(it, id, SUE, REPLIED, "Nothing else")
        await send(it, id, NAME, YES, ANN)
        assert (await it.end(id)).status == "completed"


async def test_clarification_cannot_be_requested_without_an_initiator() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow())
        with pytest.raises(Conflict, check=transcribed()):
            await post_message(it, id, ANN, CLARIFICATION_REQUESTED, "Why?")
