"""Approvals with displayed details, forms and choices, which can be read before and after the decision."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from node.api.responses.json_types import render
from node.api.shared.queries import GetApproval, SendSignal, SendSignalToStep
from node.authorization.caller import Caller, acting_as
from node.coordinator.operations import ForkOperation, SkipOperation, TerminateOperation
from node.coordinator.run.approvals.approval_requests import closed_max
from node.coordinator.state.invariants import check_invariants
from node.errors import NotFound, RequestInvalid
from node.features.approvals.change_requests.pending_approvals import pending_approvals_for
from node.features.approvals.change_requests.render import WaitingApproval
from node.features.approvals.conversations.responses import ApprovalResponse
from node.features.executions.control.queries import operate
from node.language import codec
from node.language.values import from_json
from tests.scenario.language_v2.test_decisions import ANN, BOB, EVE, YES, send, waits
from tests.scenario.language_v2.test_execution import edges, node
from tests.scenario.language_v2.test_multiple_approvers import LINK, NAME, NO, approval_workflow, waiting
from tests.support.rigs.language_v2_rig import LanguageV2Rig, output, results, v2
from tests.transcripts import transcribed
from tests.waiting import until

FINANCE = Caller("jwt:fay", "default", "operator", "jwt", groups=("finance",))
FORM = {
    "comment": {"type": "string", "required_when": "rejected"},
    "limit": {"type": "number", "default": 100},
}
CHOICES = ["refund", "voucher", "done"]


async def get_approval(
    it: LanguageV2Rig, id: str, who: Caller | None = ANN, step: str = "boss", path: tuple[int, ...] = ()
) -> dict[str, Any]:
    check_invariants(it.engine.state)
    with acting_as(who):
        return render(ApprovalResponse.of(await GetApproval(id, step, path).execute(it.engine)))


async def list_approvals(it: LanguageV2Rig, who: Caller) -> list[dict[str, Any]]:
    with acting_as(who):
        return [render(WaitingApproval.of(view)) for view in await pending_approvals_for(it.engine, who, 200)]


async def send_decision(
    it: LanguageV2Rig, id: str, said: Any, who: Caller, path: tuple[int, ...] = ()
) -> None:
    with acting_as(who):
        signal = SendSignalToStep(
            id, NAME, codec.encode(from_json(said)), f"{who.subject} {path}", "boss", path
        )
        await signal.execute(it.engine, False)


async def decision_errors(it: LanguageV2Rig, id: str, said: Any, who: Caller = ANN) -> dict[str, str]:
    with pytest.raises(RequestInvalid) as error:
        await send(it, id, NAME, said, who)
    assert error.value.detail_code == "decision_invalid"
    return {problem.path: problem.message for problem in error.value.problems}


def choice_workflow(**more: Any) -> dict[str, Any]:
    ways = [*CHOICES, "timeout"]
    steps = [node(f"on_{way}", "expression", expression=f"[{way!r}, input]") for way in ways]
    return {
        "nodes": [node("boss", "approval", choices=CHOICES, **more), *steps],
        "edges": edges(*[f"boss.{way}>on_{way}" for way in ways]),
    }


def in_a_loop(items: int, **approval: Any) -> dict[str, Any]:
    return {
        "nodes": [
            node("each", "for_each", items=list(range(items)), max_concurrency=items),
            node("boss", "approval", title="Item {{ item }}", **approval),
        ],
        "edges": edges("each.item>boss"),
    }


async def test_an_approval_shows_its_details_and_the_form_values_are_its_result() -> None:
    boss = node(
        "boss",
        "approval",
        title="Refund {{ inputs.amount }} to {{ inputs.customer }}?",
        text="{{ node.reason }}",
        show={"Order": "{{ node.order }}", "Also": 1},
        form=FORM,
        approvers=["group:finance"],
        remind="24h",
        timeout="72h",
    )
    steps = [node("reason", "set", values={"why": "broken"}), node("order", "set", values={"id": 7}), boss]
    async with v2() as it:
        id = (await it.start({"nodes": steps, "edges": []}, {"amount": 450, "customer": "Cy"})).id
        await until(lambda: waits(it, id) == [NAME])
        seen = await get_approval(it, id, FINANCE)
        assert (seen["title"], seen["text"]) == ("Refund 450 to Cy?", '{"why":"broken"}')
        assert seen["show"] == [{"name": "Order", "value": {"id": 7}}, {"name": "Also", "value": 1}]
        assert seen["form"] == [{"name": name, **field} for name, field in FORM.items()]
        assert (seen["status"], seen["may_answer"], seen["approvers"]) == ("waiting", True, ["group:finance"])
        assert (await get_approval(it, id, ANN))["why_not"] == transcribed("group:finance")
        assert [(one["title"], one["until"]) for one in await list_approvals(it, FINANCE)] == [
            (seen["title"], seen["until"])
        ]
        assert await list_approvals(it, ANN) == []

        await send(it, id, NAME, YES, FINANCE)
        result = output(await it.end(id))
        assert (result["limit"], result["comment"], result["by"]) == (100, None, FINANCE.subject)
        after = await get_approval(it, id, FINANCE)
        assert (after["status"], after["may_answer"], after["title"]) == ("decided", False, seen["title"])
        assert [(one["by"], one["answer"]) for one in after["decisions"]] == [
            (FINANCE.subject, {"approved": True, "comment": None, "limit": 100})
        ]


@pytest.mark.parametrize("is_early", [False, True])
async def test_an_invalid_form_value_is_rejected_with_its_field_name_and_the_step_waits(
    is_early: bool,
) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=is_early, form=FORM), "go" if is_early else NAME)
        assert await decision_errors(it, id, NO) == {"comment": transcribed("reject")}
        assert await decision_errors(it, id, {**NO, "comment": " "}) == {"comment": transcribed("reject")}
        assert await decision_errors(it, id, {**YES, "limit": "9"}) == {
            "limit": transcribed("number", "string")
        }
        assert await decision_errors(it, id, {**YES, "limt": 9}) == {"limt": transcribed("limit")}
        assert await decision_errors(it, id, {**YES, "path": "timeout"}) == {"path": transcribed()}
        assert await decision_errors(it, id, {"limit": 9}) == {"approved": transcribed()}
        assert await decision_errors(it, id, [True]) == {"payload": transcribed()}
        await send(it, id, NAME, {**NO, "comment": "too much", "limit": 9}, ANN)
        if is_early:
            await send(it, id, "go", None, ANN)
        result = output(await it.end(id))
        assert (result["path"], result["comment"], result["limit"]) == ("rejected", "too much", 9)
        assert (await get_approval(it, id))["decisions"][0]["answer"]["limit"] == 9


@pytest.mark.parametrize("choice", CHOICES)
async def test_choices_are_ports(choice: str) -> None:
    async with v2() as it:
        id = await waiting(it, choice_workflow())
        assert (await decision_errors(it, id, YES)).keys() == {"choice", "approved"}
        assert await decision_errors(it, id, {"choice": "timeout"}) == {
            "choice": transcribed("refund, voucher, done")
        }
        await send(it, id, NAME, {"choice": choice}, ANN)
        view = await it.end(id)
        assert results(view).keys() == {"boss", f"on_{choice}"}
        assert results(view)["boss"]["choice"] == choice


async def test_the_required_number_of_approvers_must_pick_the_same_choice() -> None:
    async with v2() as it:
        id = await waiting(it, choice_workflow(needed=2, form={"limit": {"default": 5}}))
        await send(it, id, NAME, {"choice": "refund", "limit": 1}, ANN)
        await send(it, id, NAME, {"choice": "voucher"}, BOB)
        assert [one["missing"] for one in await list_approvals(it, EVE)] == [1]
        assert [one["answer"]["limit"] for one in (await get_approval(it, id))["decisions"]] == [1, 5]
        await send(it, id, NAME, {"choice": "refund", "limit": 3}, EVE)
        way, result = output(await it.end(id))
        assert (way, result["limit"]) == ("refund", 3)
        assert [(one["choice"], one["limit"]) for one in result["decisions"]] == [
            ("refund", 1),
            ("voucher", 5),
            ("refund", 3),
        ]


async def test_a_timed_out_approval_has_no_choice_and_no_form_values() -> None:
    async with v2() as it:
        view = await it.run(choice_workflow(timeout=0.01, form={"limit": {"default": 5}}))
        way, result = output(view)
        assert (way, result["choice"], result["limit"], result["timed_out"]) == ("timeout", None, None, True)
        seen = await get_approval(it, view.id)
        assert (seen["status"], seen["decisions"]) == ("timed_out", [])


@pytest.mark.parametrize("how", ["cancel", "terminate"])
async def test_an_approval_can_be_read_after_its_execution_was_ended(how: str) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(title="Well?", needed=2))
        await send(it, id, NAME, YES, BOB)
        await (
            it.engine.operations.cancel(id)
            if how == "cancel"
            else operate(it.engine, id, TerminateOperation("", ""))
        )
        await it.end(id)
        seen = await get_approval(it, id)
        assert (seen["status"], seen["title"], len(seen["decisions"])) == ("ended", "Well?", 1)


async def test_each_loop_item_has_its_own_approval() -> None:
    async with v2() as it:
        id = (await it.start(in_a_loop(3))).id
        await until(lambda: it.engine.state.executions[id].parked == 3)
        assert [(one["path"], one["title"]) for one in await list_approvals(it, ANN)] == [
            ((n,), f"Item {n}") for n in range(3)
        ]
        await send_decision(it, id, NO, ANN, (1,))
        with pytest.raises(RequestInvalid, check=transcribed("boss[1]")):
            await send_decision(it, id, YES, BOB, (1,))
        with pytest.raises(NotFound, check=transcribed()):
            await get_approval(it, id)
        assert [(await get_approval(it, id, path=(n,)))["status"] for n in range(3)] == [
            "waiting",
            "decided",
            "waiting",
        ]
        for n in (2, 0):
            await send_decision(it, id, YES, ANN, (n,))
        assert [one["approved"] for one in output(await it.end(id))["results"]] == [True, False, True]


async def test_an_execution_retains_its_most_recent_approvals() -> None:
    async with v2() as it:
        view = await it.run(in_a_loop(closed_max + 1, timeout=0))
        assert (await get_approval(it, view.id, path=(1,)))["status"] == "timed_out"
        with pytest.raises(NotFound, check=transcribed(closed_max)):
            await get_approval(it, view.id, path=(0,))


async def test_an_approval_without_a_form_can_be_read_too() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=True), "go")
        with pytest.raises(NotFound, check=transcribed()):
            await get_approval(it, id)
        await send(it, id, "go", None, ANN)
        await until(lambda: waits(it, id) == [NAME])
        seen = await get_approval(it, id)
        assert (seen["title"], seen["form"], seen["choices"], seen["may_answer"]) == (None, [], None, True)
        await send(it, id, NAME, {**YES, "comment": "fine"}, LINK)
        await it.end(id)
        assert (await get_approval(it, id))["decisions"][0]["answer"] == {**YES, "comment": "fine"}


@pytest.mark.parametrize(
    ("data", "is_taken"),
    [
        ({"title": "Well?"}, False),
        ({"link": False}, False),
        ({"approvers": ["ann"]}, False),
        ({"link": True}, True),
        ({"link": True, "approvers": ["ann"], "form": FORM}, True),
    ],
)
async def test_a_signed_link_decides_only_an_approval_that_allows_it(
    data: dict[str, Any], is_taken: bool
) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(**data))
        if is_taken:
            await send_decision(it, id, YES, LINK)
            assert output(await it.end(id))["by"] == "link"
        else:
            with pytest.raises(RequestInvalid) as error:
                await send_decision(it, id, YES, LINK)
            assert (error.value.status, waits(it, id)) == (403, [NAME])


@pytest.mark.parametrize(
    "who", [Caller("jwt:ann", "other", "admin", "jwt"), Caller("jwt:ann", "default", "guest", "jwt")]
)
async def test_an_approval_is_hidden_from_callers_who_may_neither_read_nor_decide_it(who: Caller) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(title="Well?", approvers=["ann"]))
        for step in ("boss", "nobody"):
            with pytest.raises(NotFound, check=transcribed()):
                await get_approval(it, id, who, step)
        assert await list_approvals(it, who) == []


async def test_a_supplied_result_is_validated_against_the_form() -> None:
    payload = {
        "nodes": [node("boss", "approval", form=FORM), node("end", "delay", duration=0)],
        "edges": edges("boss>end"),
    }
    async with v2() as it:
        id = await waiting(it, payload)
        with acting_as(ANN):
            for bad in (None, NO, {"timed_out": True, "limit": "all"}):
                with pytest.raises(RequestInvalid, check=transcribed()):
                    await operate(it.engine, id, SkipOperation("boss", (), codec.encode(bad), "", ""))
            await operate(it.engine, id, SkipOperation("boss", (), codec.encode(YES), "", ""))
            result = results(await it.end(id))["boss"]
            assert (result["limit"], result["path"], result["by"]) == (100, "approved", ANN.subject)

            def fork(value: Any) -> ForkOperation:
                return ForkOperation("f" * 26, "end", None, {"boss": codec.encode(from_json(value))}, "", "")

            with pytest.raises(RequestInvalid, check=transcribed("limit", "number")):
                await operate(it.engine, id, fork({**result, "limit": "all"}))
            view = await operate(it.engine, id, fork({**result, "limit": 3}))
            assert output(await it.end(view.id))["value"]["limit"] == 3


def test_an_older_leader_does_not_mistake_a_decision_for_one_item_for_a_plain_signal() -> None:
    sent = msgspec.msgpack.encode(SendSignalToStep("e", NAME, codec.encode(YES), "key", "boss", (2,)))
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(sent, type=SendSignal)
