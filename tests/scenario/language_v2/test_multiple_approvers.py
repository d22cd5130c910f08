"""Approvals that need several approvers, or that exclude the execution's initiators."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.operations import ForkOperation, RetryOperation, SkipOperation
from node.coordinator.state.auth.rbac import TemporaryGrant
from node.coordinator.state.limits import Limits
from node.errors import Conflict, Overloaded, RequestInvalid
from node.features.access.policies.state import PutGrant
from node.features.approvals.signed_links.queries import GetSignalLinkTarget
from node.features.executions.control.queries import operate
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.steps.base import StepFailed, StepType
from tests.scenario.language_v2.test_decisions import ANN, BOB, EVE, ROOT, YES, refused, send, waits
from tests.scenario.language_v2.test_execution import edges, node
from tests.support.rigs.language_v2_rig import LanguageV2Rig, output, results, v2
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import settle
from tests.waiting import until

NO = {"approved": False}
NAME = "approval:boss"
ANN_LOCAL = Caller("local:ann", "default", "operator", "local")
WEBHOOK = Caller("hook:shop", "default", "", "hook")
LINK = Caller("link", "default", "", "link")
SUE = Caller("jwt:sue", "default", "admin", "jwt")


def approval_workflow(*, first: bool = False, **approval: Any) -> dict[str, Any]:
    """Return a workflow with the approval `boss`. With `first`, it waits for the signal `go` before that."""
    steps = [node("boss", "approval", **approval), node("end", "expression", expression="node.boss")]
    if first:
        steps.insert(0, node("first", "wait_signal", name="go"))
    ways = [f"boss.{port}>end" for port in ("approved", "rejected", "timeout")]
    return {"nodes": steps, "edges": edges(*(["first>boss"] if first else []), *ways)}


async def waiting(
    it: LanguageV2Rig, payload: dict[str, Any], name: str = NAME, by: Caller | None = None
) -> str:
    """Start an execution as the caller `by`, and return its id once it waits for this signal."""
    view = await it.start(payload, by=by)
    await until(lambda: name in waits(it, view.id))
    return view.id


def decisions_of(result: Any) -> list[tuple[str, bool, str | None]]:
    return [(each["by"], each["approved"], each["comment"]) for each in result["decisions"]]


# ---- quorum ------------------------------------------------------------------------------------------------


async def test_the_required_number_must_approve_and_all_of_them_are_in_the_result() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=3))
        for who, comment, left in ((ANN, "fine", [NAME]), (BOB, None, [NAME]), (EVE, "at last", [])):
            view = await send(it, id, NAME, {**YES, "comment": comment}, who)
            assert view.signal is not None
            assert (view.signal.taken, view.signal.waits) == (True, left)
        result = output(await it.end(id))
        assert decisions_of(result) == [
            (ANN.subject, True, "fine"),
            (BOB.subject, True, None),
            (EVE.subject, True, "at last"),
        ]
        assert {name: result[name] for name in ("approved", "by", "comment", "path")} == {
            "approved": True,
            "by": EVE.subject,
            "comment": "at last",
            "path": "approved",
        }
        assert all(each["at"].endswith("Z") for each in result["decisions"])


async def test_one_rejection_decides_the_approval() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=3))
        await send(it, id, NAME, YES, ANN)
        await send(it, id, NAME, {**NO, "comment": "too much", "by": "the king"}, BOB)
        result = output(await it.end(id))
        assert decisions_of(result) == [(ANN.subject, True, None), (BOB.subject, False, "too much")]
        assert (result["approved"], result["path"], result["by"]) == (False, "rejected", BOB.subject)
        assert (result["claimed_by"], result["decisions"][1]["claimed_by"]) == ("the king", "the king")


async def test_a_person_counts_once_across_logins() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=2))
        for _ in range(2):
            await send(it, id, NAME, YES, ANN, key="once")
        for who, named in ((ANN, ANN.subject), (ANN_LOCAL, "token:4f1c")):
            for decision in (YES, NO):
                with pytest.raises(Conflict, check=transcribed(named)):
                    await send(it, id, NAME, decision, who, key=f"{who.subject} {decision}")
        assert waits(it, id) == [NAME]
        await send(it, id, NAME, YES, BOB)
        assert [by for by, *_ in decisions_of(output(await it.end(id)))] == [ANN.subject, BOB.subject]


@pytest.mark.parametrize("who", [ANN, ROOT])
async def test_no_single_person_can_supply_the_result_of_a_multi_approver_step(who: Caller) -> None:
    yes = codec.encode(YES)
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=2))
        await it.engine.workflows.register(
            workflow_id="child", payload=json.dumps({"language": 2, **approval_workflow(needed=2)}).encode()
        )
        parent = await it.start({"nodes": [node("sub", "sub_workflow", workflow_id="child")]})
        await until(lambda: len(it.engine.state.executions) == 3)
        fork = ForkOperation(id="00" + "f" * 24, step="end", results={"boss": yes})
        for execution, operation in (
            (id, SkipOperation("boss", (), yes)),
            (id, fork),
            (parent.id, SkipOperation("sub", (), yes)),
        ):
            with acting_as(who), pytest.raises(RequestInvalid, check=transcribed("2", "boss")):
                await operate(it.engine, execution, operation)
        assert waits(it, id) == [NAME]


async def test_an_initiator_cannot_skip_an_approval_that_excludes_them() -> None:
    skip = SkipOperation("boss", (), codec.encode({**YES, "path": "approved"}))
    async with v2() as it:
        id = await waiting(it, {"nodes": [node("boss", "approval", not_starter=True)]}, by=SUE)
        with acting_as(SUE), pytest.raises(RequestInvalid, check=transcribed("jwt:sue")):
            await operate(it.engine, id, skip)
        with acting_as(Caller("jwt:tom", "default", "operator", "jwt")):
            await operate(it.engine, id, skip)
        assert output(await it.end(id))["by"] == "jwt:tom"


async def test_a_timed_out_approval_lists_the_votes_received_so_far() -> None:
    async with v2() as it:
        nobody = output(await it.run(approval_workflow(needed=2, timeout="1ms")))
        assert (nobody["path"], nobody["timed_out"], nobody["decisions"]) == ("timeout", True, [])
        id = await waiting(it, approval_workflow(needed=2, timeout="200ms"))
        await send(it, id, NAME, YES, ANN)
        late = output(await it.end(id))
        assert (late["path"], late["approved"], late["by"]) == ("timeout", False, None)
        assert decisions_of(late) == [(ANN.subject, True, None)]


async def test_concurrent_votes_from_two_logins_of_one_person_count_once() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=3))
        it.rig.log.held = True
        sent = [send(it, id, NAME, YES, who) for who in (ANN, ANN_LOCAL, BOB)]
        await settle()
        it.rig.log.held = False
        it.rig.log.commit()
        await sent[0]
        with pytest.raises(Conflict, check=transcribed("local:ann", "token:4f1c")):
            await sent[1]
        await sent[2]
        await send(it, id, NAME, YES, EVE)
        assert [by for by, *_ in decisions_of(output(await it.end(id)))] == [
            ANN.subject,
            BOB.subject,
            EVE.subject,
        ]


async def test_stored_comments_are_limited_in_size_but_the_deciding_vote_always_fits() -> None:
    async with v2(limits=Limits(signal_bytes_max=1000)) as it:
        id = await waiting(it, approval_workflow(needed=3))
        await send(it, id, NAME, {**YES, "comment": "x" * 800}, ANN)
        with pytest.raises(Overloaded, check=transcribed()):
            await send(it, id, NAME, {**YES, "comment": "x" * 800}, BOB)
        await send(it, id, NAME, YES, BOB)
        await send(it, id, NAME, {**YES, "comment": "x" * 800}, EVE)
        assert output(await it.end(id))["approved"] is True


async def test_only_votes_of_listed_approvers_count() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(needed=2, approvers=["ann", "group:finance"]))
        with refused("not_an_approver", transcribed("ann, group:finance")):
            await send(it, id, NAME, YES, EVE)
        await send(it, id, NAME, YES, BOB)
        await send(it, id, NAME, YES, ANN)
        assert output(await it.end(id))["approved"] is True


@pytest.mark.parametrize("approvers", [["ann"], ["{{ 'ann' }}"]])
async def test_fewer_approvers_than_are_needed_fail_the_step_at_once(approvers: list[str]) -> None:
    async with v2() as it:
        view = await it.run(approval_workflow(needed=2, approvers=approvers))
        assert view.error is not None
        assert view.error.message == transcribed("approval.needed", "2")


async def test_items_of_a_loop_are_each_decided_by_several() -> None:
    payload = {
        "nodes": [
            node("each", "for_each", items="{{ [1, 2] }}"),
            node("boss", "approval", needed=2),
            node("end", "expression", expression="map(input.results, x => map(x.decisions, y => y.by))"),
        ],
        "edges": edges("each.item>boss", "each.done>end"),
    }
    async with v2() as it:
        view = await it.start(payload)
        x = it.engine.replica.state.executions[view.id]
        open_now = lambda: [a.stage for s in (x.scopes or {}).values() for a in s.attempts.values()]  # noqa: E731
        await until(lambda: open_now() == [3, 3])
        for index in range(2):
            await send(it, view.id, NAME, YES, ANN, at=("boss", (index,)))
        with pytest.raises(Conflict, check=transcribed()):
            await send(it, view.id, NAME, YES, ANN, at=("boss", (1,)))
        for index in range(2):
            await send(it, view.id, NAME, YES, BOB, at=("boss", (index,)))
        assert output(await it.end(view.id)) == [[ANN.subject, BOB.subject]] * 2


# ---- excluding initiators ----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_early", [False, True], ids=["late", "early"])
async def test_the_initiator_cannot_decide(is_early: bool) -> None:
    async with v2() as it:
        payload = approval_workflow(first=is_early, not_starter=True)
        id = await waiting(it, payload, "go" if is_early else NAME, by=ANN)
        for who in (ANN, ANN_LOCAL):
            with refused("not_an_approver", transcribed(who.subject.partition(" ")[0])):
                await send(it, id, NAME, YES, who)
        await send(it, id, NAME, YES, EVE)
        if is_early:
            await send(it, id, "go", None, ANN)
        result = output(await it.end(id))
        assert (result["by"], "decisions" in result) == (EVE.subject, False)


async def test_an_initiator_who_can_create_tokens_needs_an_sso_approver() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(not_starter=True), by=ROOT)
        with refused("not_an_approver", transcribed("OpenID Connect")):
            await send(it, id, NAME, YES, ANN)
        await send(it, id, NAME, YES, BOB)
        assert output(await it.end(id))["by"] == BOB.subject
        with acting_as(ROOT):
            fork = await operate(it.engine, id, ForkOperation("f" * 26, "boss"))
        await until(lambda: waits(it, fork.id) == [NAME])
        with refused("not_an_approver", transcribed()):
            await send(it, fork.id, NAME, YES, ANN)
        id = await waiting(it, approval_workflow(not_starter=True), by=SUE)
        with refused("not_an_approver", transcribed("jwt:sue")):
            await send(it, id, NAME, YES, SUE)


async def test_a_temporary_admin_counts_as_able_to_create_tokens() -> None:
    async with v2() as it:
        until_s = it.engine.cluster_clock.now() + 3600.0
        grant = TemporaryGrant("ann", "admin", until_s, "", 0.0, "local:root")
        await it.engine.commands.propose(PutGrant("default", "g1", grant))
        id = await waiting(it, approval_workflow(not_starter=True), by=ANN)
        with refused("not_an_approver", transcribed()):
            await send(it, id, NAME, YES, EVE)
        await send(it, id, NAME, YES, BOB)
        assert output(await it.end(id))["by"] == BOB.subject


@pytest.mark.parametrize("by", [None, WEBHOOK])
async def test_nobody_is_excluded_if_a_webhook_started_the_execution(by: Caller | None) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(not_starter=True), by=by)
        await send(it, id, NAME, YES, ROOT)
        assert output(await it.end(id))["by"] == ROOT.subject


async def test_the_initiator_of_a_fork_or_parent_execution_cannot_decide() -> None:
    async with v2() as it:
        await it.register("ask", {"language": 2} | approval_workflow(not_starter=True))
        parent = await it.start({"nodes": [node("ask", "sub_workflow", workflow_id="ask")]}, by=ANN)
        await until(lambda: any(waits(it, id) for id in it.engine.replica.state.executions))
        [child] = [id for id in it.engine.replica.state.executions if waits(it, id)]
        with refused("not_an_approver", transcribed()):
            await send(it, child, NAME, YES, ANN)
        await send(it, child, NAME, YES, EVE)
        assert (await it.end(parent.id)).status == "completed"
        with acting_as(EVE):
            fork = await operate(it.engine, child, ForkOperation("f" * 26, "boss"))
        await until(lambda: waits(it, fork.id) == [NAME])
        for who in (ANN, EVE):
            with refused("not_an_approver", transcribed()):
                await send(it, fork.id, NAME, YES, who)
        await send(it, fork.id, NAME, YES, BOB)
        assert output(await it.end(fork.id))["by"] == BOB.subject


async def test_a_decision_that_came_early_is_checked_again_when_it_is_used() -> None:
    fails = [True]

    def once(*_: Any) -> Any:
        if fails.pop() if fails else False:
            raise StepFailed("not now", code="mine", retryable=False)

    payload = {
        "nodes": [
            node("first", "wait_signal", name="go"),
            node("boss", "approval", not_starter=True, needed=2),
            node("end", "expression", expression="map(node.boss.decisions, x => x.by)"),
            node("other", "wait_signal", name="break"),
            node("once", "once"),
        ],
        "edges": edges("first>boss", "boss>end", "other>once"),
    }
    async with v2(step_types={"once": StepType("once", (), "read", once, needs_data=False)}) as it:
        id = await waiting(it, payload, "go", by=ANN)
        for who in (EVE, BOB):
            await send(it, id, NAME, YES, who)
        with pytest.raises(Conflict, check=transcribed("local:eve", "approval:boss")):
            await send(it, id, NAME, YES, EVE)
        await send(it, id, "break", None, EVE)
        assert (await it.end(id)).status == "failed"
        with acting_as(EVE):
            await operate(it.engine, id, RetryOperation())
        await until(lambda: waits(it, id) == ["go"])
        await send(it, id, "go", None, EVE)
        await until(lambda: waits(it, id) == [NAME])
        with refused("not_an_approver", transcribed("local:eve")):
            await send(it, id, NAME, YES, EVE)
        await send(it, id, NAME, YES, SUE)
        assert results(await it.end(id))["end"] == [BOB.subject, SUE.subject]


async def test_a_signed_link_cannot_decide_an_approval_that_needs_a_login() -> None:
    async with v2() as it:
        for data in ({"needed": 2}, {"not_starter": True}):
            for is_early in (False, True):
                id = await waiting(it, approval_workflow(first=is_early, **data), "go" if is_early else NAME)
                with refused("not_an_approver", transcribed()):
                    await send(it, id, NAME, YES, LINK)
                assert (await GetSignalLinkTarget(id, NAME).execute(it.engine)).takes == "login"
        id = await waiting(it, approval_workflow(needed=1, not_starter=False))
        await send(it, id, NAME, YES, LINK)
        assert output(await it.end(id))["by"] == "link"


# ---- reporting ---------------------------------------------------------------------------------------------


async def test_why_and_the_history_say_who_has_agreed_and_how_many_are_missing() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=True, needed=3, not_starter=True), "go", by=ANN)
        await send(it, id, NAME, YES, EVE)
        await send(it, id, "go", None, ANN)
        await until(lambda: waits(it, id) == [NAME])
        await send(it, id, NAME, {**YES, "comment": "a secret"}, BOB)
        [reason] = [
            each for each in (await explain_execution(it.engine, id)).reasons if each.code == "signal"
        ]
        assert reason.detail == {
            "signal": NAME,
            "approvers": [],
            "needed": 3,
            "agreed": [EVE.subject, BOB.subject],
            "missing": 1,
            "not_starter": [ANN.subject],
        }
        assert reason.text == transcribed(EVE.subject, BOB.subject, "1", ANN.subject)
        events = [each for each in await it.engine.executions.history(id) if each.type == "decision_counted"]
        assert [(each.step, each.detail) for each in events] == [
            ("boss", {"by": EVE.subject, "approved": True, "missing": 2}),
            ("boss", {"by": BOB.subject, "approved": True, "missing": 1}),
        ]


# ---- clusters of two versions ----------------------------------------------------------------------------------
