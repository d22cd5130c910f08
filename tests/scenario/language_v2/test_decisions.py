"""Signals and approvals: who may decide, which payloads are decisions, and signals that no step waits for."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.engine import ExecutionView, SignalView
from node.coordinator.operations import ForkOperation, PauseOperation, SkipOperation
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.decisions import waiting_for
from node.coordinator.state.limits import Limits
from node.errors import Conflict, RequestInvalid
from node.features.dead_letters.queries import change_one
from node.features.executions.control.queries import operate
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.steps.base import StepFailed, StepType
from node.language.values import from_json
from node.values.references import manifest_of
from tests.scenario.language_v2.test_execution import edges, node
from tests.support.rigs.forwarding_rig import engine_of
from tests.support.rigs.language_v2_rig import LanguageV2Rig, output, results, v2
from tests.transcripts import Transcribed, transcribed
from tests.waiting import until

ANN = Caller("token:4f1c (ann)", "default", "operator", "token")
BOB = Caller("jwt:bob@example.org", "default", "operator", "jwt", groups=("finance",))
EVE = Caller("local:eve", "default", "operator", "local")
ROOT = Caller("local:root", "default", "admin", "local")
YES = {"approved": True}
NOT_DECISIONS = [None, True, "yes", [YES], {}, {"approve": True}, {"approved": "yes"}, {"approved": None}]


def approval_workflow(*, first: bool = True, **approval: Any) -> dict[str, Any]:
    """Return a workflow with the approval `boss`. With `first`, it waits for the signal `go` before that."""
    steps = [
        node("boss", "approval", **approval),
        node("yes", "expression", expression="'approved by ' + input.by"),
        node("no", "expression", expression="'refused by ' + input.by"),
        node("late", "set", values={"late": True}),
    ]
    ways = ["boss.approved>yes", "boss.rejected>no", "boss.timeout>late"]
    if first:
        steps.insert(0, node("first", "wait_signal", name="go"))
        ways.insert(0, "first>boss")
    return {"nodes": steps, "edges": edges(*ways)}


def waits(it: LanguageV2Rig, id: str) -> list[str]:
    """Return the names of the signals that the execution waits for."""
    x = it.engine.replica.state.executions.get(id)
    return sorted(a.name or "" for a in x.attempts.values() if a.stage == 3) if x is not None else []


async def waiting(it: LanguageV2Rig, payload: dict[str, Any], name: str, **inputs: Any) -> str:
    """Start an execution, and return its id once it waits for this signal."""
    view = await it.start(payload, inputs)
    await until(lambda: name in waits(it, view.id))
    return view.id


def send(
    it: LanguageV2Rig, id: str, name: str, payload: Any, by: Caller, **more: Any
) -> Awaitable[ExecutionView]:
    with acting_as(by):
        return asyncio.ensure_future(
            it.engine.signals.send(id, name, codec.encode(from_json(payload)), **more)
        )


def refused(code: str, message: Transcribed | None = None) -> Any:
    """Return a context manager that expects a rejection with this code."""
    return pytest.raises(
        RequestInvalid, check=lambda error: error.detail_code == code and (message is None or message(error))
    )


# ---- valid decisions ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_early", [False, True], ids=["late", "early"])
async def test_an_invalid_decision_is_rejected_with_the_expected_format_and_the_step_waits(
    is_early: bool,
) -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=is_early), "go" if is_early else "approval:boss")
        for payload in [*NOT_DECISIONS, {**YES, "claimed_by": "ann"}, {**YES, "aproved": False}]:
            with refused("decision_invalid", transcribed('{"approved": true}', '{"approved": false}')):
                await send(it, id, "approval:boss", payload, ANN)
        assert it.engine.replica.state.executions[id].signals is None, "nothing was kept"
        if is_early:
            await send(it, id, "go", None, EVE)
            await until(lambda: waits(it, id) == ["approval:boss"])
        await send(it, id, "approval:boss", {"approved": False, "comment": "no"}, ANN)
        assert output(await it.end(id)) == "refused by token:4f1c (ann)"


async def test_a_decision_sent_as_a_payload_reference_is_rejected_with_the_reason() -> None:
    named = manifest_of([codec.encode({**YES, "by": "ann"})]).reference.encoded()
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=False), "approval:boss")
        with (
            acting_as(EVE),
            refused("decision_invalid", transcribed()),
        ):
            await it.engine.signals.send(id, "approval:boss", named)
        assert waits(it, id) == ["approval:boss"]


async def test_the_approver_is_the_login_and_a_supplied_name_is_only_a_claim() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=False), "approval:boss")
        view = await send(it, id, "approval:boss", {**YES, "by": "the boss", "comment": "fine"}, EVE)
        assert view.signal == SignalView(True, [])
        view = await it.end(id)
        assert output(view) == "approved by local:eve"
        assert results(view)["boss"] == {
            "approved": True,
            "by": "local:eve",
            "claimed_by": "the boss",
            "comment": "fine",
            "value": None,
            "timed_out": False,
            "path": "approved",
        }
        history = await it.engine.executions.history(id)
        details = [event.detail for event in history if event.type == "signal_received"]
        assert details == [{"name": "approval:boss", "by": "local:eve"}]


async def test_an_invalid_decision_buffered_by_an_earlier_release_is_ignored() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(), "go")
        x = it.engine.replica.state.executions[id]
        it.engine.leader.proposer.submit(c.Signal(id, "approval:boss", codec.encode("yes")))
        await until(lambda: x.signals)
        await send(it, id, "go", None, EVE)
        await until(lambda: not x.signals and waits(it, id) == ["approval:boss"])
        await send(it, id, "approval:boss", YES, ANN)
        assert output(await it.end(id)) == "approved by token:4f1c (ann)"


# ---- approvers ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_early", [False, True], ids=["late", "early"])
@pytest.mark.parametrize(
    ("approvers", "who"),
    [
        (["ann"], ANN),
        (["token:4f1c"], ANN),
        (["carl", "token:4f1c (ann)"], ANN),
        (["bob@example.org"], BOB),
        (["jwt:bob@example.org"], BOB),
        (["group:finance"], BOB),
        ([], EVE),
    ],
)
async def test_an_approval_is_decided_by_its_approvers_alone(
    is_early: bool, approvers: list[str], who: Caller
) -> None:
    async with v2() as it:
        id = await waiting(
            it, approval_workflow(first=is_early, approvers=approvers), "go" if is_early else "approval:boss"
        )
        for other in [each for each in (ANN, BOB, EVE, ROOT) if approvers and each != who]:
            with refused("not_an_approver", transcribed("approval:boss", approvers[0])):
                await send(it, id, "approval:boss", {**YES, "by": approvers[0]}, other)
        view = await send(it, id, "approval:boss", YES, who)
        assert view.signal == SignalView(not is_early, ["go"] if is_early else [])
        if is_early:
            await send(it, id, "go", None, EVE)
        assert output(await it.end(id)) == f"approved by {who.subject}"


async def test_computed_approvers_are_known_once_the_step_starts_waiting() -> None:
    payload = approval_workflow(approvers=["{{ inputs.boss }}", "group:{{ inputs.group }}"])
    async with v2() as it:
        id = await waiting(it, payload, "go", boss="ann", group="finance")
        with refused("not_waiting", transcribed("boss")):
            await send(it, id, "approval:boss", YES, ANN)
        await send(it, id, "go", None, EVE)
        await until(lambda: waits(it, id) == ["approval:boss"])
        with refused("not_an_approver", transcribed("local:eve", "approval:boss", "ann, group:finance")):
            await send(it, id, "approval:boss", {**YES, "by": "ann"}, EVE)
        (reason,) = [
            each for each in (await explain_execution(it.engine, id)).reasons if each.code == "signal"
        ]
        assert reason.detail == {"signal": "approval:boss", "approvers": ["ann", "group:finance"]}
        assert reason.text == transcribed("ann, group:finance")
        assert (
            reason.to_change
            == f"""thaiyyal-node executions signal {id} approval:boss --payload '{{"approved": true}}'"""
        )
        await send(it, id, "approval:boss", YES, BOB)
        assert output(await it.end(id)) == "approved by jwt:bob@example.org"


async def test_groups_of_a_login_stay_out_of_the_log() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=False), "approval:boss")
        await send(it, id, "approval:boss", YES, BOB)
        await it.end(id)
        written = b"".join(command for _, commands in it.rig.log.entries for command in commands)
        assert b"bob@example.org" in written
        assert b"finance" not in written


@pytest.mark.parametrize(
    ("boss", "problem"), [("", transcribed()), ([], transcribed()), (["x"] * 101, transcribed("100"))]
)
async def test_invalid_computed_approvers_fail_the_step(boss: Any, problem: Transcribed) -> None:
    approvers = ["{{ inputs.boss }}"] if boss == "" else "{{ inputs.boss }}"
    async with v2() as it:
        view = await it.run(approval_workflow(first=False, approvers=approvers), {"boss": boss})
        assert view.error is not None
        assert (view.error.code, view.error.message) == ("invalid_data", problem)


async def test_an_input_that_equals_its_own_template_does_not_let_others_decide() -> None:
    text = "{{ inputs.boss }}"
    async with v2() as it:
        id = await waiting(it, approval_workflow(first=False, approvers=[text]), "approval:boss", boss=text)
        with refused("not_an_approver"):
            await send(it, id, "approval:boss", YES, EVE)


async def test_each_approver_decides_their_own_loop_item_under_one_signal_name() -> None:
    payload = {
        "nodes": [
            node("each", "for_each", items="{{ inputs.who }}"),
            node("boss", "approval", approvers=["{{ item }}"]),
            node("end", "expression", expression="map(input.results, x => x.by)"),
        ],
        "edges": edges("each.item>boss", "each.done>end"),
    }
    async with v2() as it:
        view = await it.start(payload, {"who": ["ann", "eve", "bob@example.org"]})
        x = it.engine.replica.state.executions[view.id]
        scopes = lambda: [a.stage for s in (x.scopes or {}).values() for a in s.attempts.values()]  # noqa: E731
        await until(lambda: scopes() == [3, 3, 3])
        for who, index in ((BOB, 2), (ANN, 0), (EVE, 1)):
            await send(it, view.id, "approval:boss", YES, who, at=("boss", (index,)))
            if who is BOB:
                with refused("not_an_approver"):
                    await send(it, view.id, "approval:boss", YES, who, at=("boss", (0,)))
        assert output(await it.end(view.id)) == [ANN.subject, EVE.subject, BOB.subject]


async def test_a_computed_signal_name_cannot_bypass_the_approvers() -> None:
    """An early signal for another step would reach the approval if its computed name turned out to be the same."""
    payload = approval_workflow(name="{{ inputs.topic }}", approvers=["ann"])
    payload["nodes"].append(node("other", "wait_signal", name="news"))
    payload["edges"] += edges("first>other")
    async with v2() as it:
        id = await waiting(it, payload, "go", topic="news")
        with refused("not_an_approver"):
            await send(it, id, "news", {**YES, "by": "ann"}, EVE)
        with refused("decision_invalid"):
            await send(it, id, "news", {**YES, "by": "ann", "more": 1}, EVE)


# ---- names -----------------------------------------------------------------------------------------------------


async def test_an_unknown_signal_name_is_rejected_with_the_valid_names() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(), "go")
        text = transcribed("approve:boss", "go", "approval:boss")
        with refused("signal_unknown", text):
            await send(it, id, "approve:boss", YES, ANN)
        view = await it.start({"nodes": [node("pause", "delay", duration="1h")], "edges": []})
        with refused("signal_unknown", transcribed()):
            await send(it, view.id, "go", 1, ANN)


async def test_an_early_signal_is_reported_as_buffered_and_delivered_later() -> None:
    async with v2() as it:
        id = await waiting(it, approval_workflow(), "go")
        view = await send(it, id, "approval:boss", YES, ANN)
        assert view.signal == SignalView(False, ["go"])
        view = await send(it, id, "go", None, EVE)
        assert view.signal is not None
        assert view.signal.taken
        assert output(await it.end(id)) == "approved by token:4f1c (ann)"


def reminded(name: str) -> dict[str, Any]:
    """Return a workflow that asks again under `name` after a timeout, and waits for `mailed` in between."""
    return {
        "nodes": [
            node("manager", "approval", timeout="{{ inputs.patience }}"),
            node("remind", "wait_signal", name="mailed"),
            node("again", "approval", name=name),
            node("yes", "expression", expression="input.by"),
        ],
        "edges": edges("manager.timeout>remind", "remind>again", "again.approved>yes"),
    }


async def test_a_decision_after_the_timeout_decides_the_follow_up_approval() -> None:
    async with v2() as it:
        id = await waiting(it, reminded("approval:manager"), "mailed", patience="1ms")
        view = await send(it, id, "approval:manager", YES, ANN)
        assert view.signal == SignalView(False, ["mailed"])
        await send(it, id, "mailed", None, EVE)
        assert output(await it.end(id)) == ANN.subject


async def test_a_decision_that_no_step_can_take_is_rejected_with_the_awaited_signals() -> None:
    async with v2() as it:
        id = await waiting(it, reminded("approval:again"), "mailed", patience="1ms")
        text = transcribed("approval:manager", "mailed", "approval:again")
        with refused("not_waiting", text):
            await send(it, id, "approval:manager", YES, ANN)


async def test_a_signal_is_buffered_for_the_next_iteration_but_not_for_a_finished_loop() -> None:
    payload = {
        "nodes": [
            node("rounds", "while_loop", condition="input < 2"),
            node("in", "wait_signal", name="in"),
            node("out", "wait_signal", name="out"),
            node("more", "expression", expression="item + 1"),
            node("end", "wait_signal", name="end"),
        ],
        "edges": edges("zero>rounds", "rounds.body>in", "in>out", "out>more", "rounds.done>end"),
    }
    payload["nodes"].insert(0, node("zero", "number", value=0))
    async with v2() as it:
        view = await it.start(payload)
        for name in ("in", "in", "out", "out"):
            await send(it, view.id, name, None, EVE)
        await until(lambda: waits(it, view.id) == ["end"])
        with refused("not_waiting", transcribed("end")):
            await send(it, view.id, "in", None, EVE)


async def test_a_decision_is_revalidated_if_its_step_moved_on_while_it_was_in_flight() -> None:
    async with v2() as it:
        id = await waiting(it, reminded("approval:manager"), "approval:manager", patience="100ms")
        it.rig.log.held = True
        await until(lambda: it.engine.stats()["timers_fired_total"] == 1)
        sent = send(it, id, "approval:manager", YES, ANN)
        for _ in range(20):
            await asyncio.sleep(0)
        assert waits(it, id) == ["approval:manager"]
        it.rig.log.held = False
        it.rig.log.commit()
        signal = (await sent).signal
        assert signal is not None
        assert not signal.taken, "the first one had ended, the reminder gets it"
        await send(it, id, "mailed", None, EVE)
        assert output(await it.end(id)) == ANN.subject


async def test_a_decision_that_is_sent_twice_counts_once_whoever_sends_it_and_whenever() -> None:
    payload = {
        "nodes": [node("a", "approval", name="ok"), node("b", "approval", name="ok")],
        "edges": edges("a>b"),
    }
    async with v2() as it:
        id = await waiting(it, payload, "ok")
        await send(it, id, "ok", YES, ANN, key="k1")
        await until(lambda: waits(it, id) == ["ok"])
        for _ in range(2):
            assert (await send(it, id, "ok", YES, ANN, key="k1")).status == "waiting"
        await send(it, id, "ok", YES, BOB, key="k2")
        assert (await it.end(id)).status == "completed"
        again = await send(it, id, "ok", YES, BOB, key="k2")
        assert (again.status, again.signal) == ("completed", SignalView(True, []))
        with pytest.raises(Conflict, check=transcribed()):
            await send(it, id, "ok", YES, BOB, key="k3")


# ---- attempts to bypass an approval ------------------------------------------------------------------------


async def test_only_an_approver_may_supply_an_approvals_result_and_their_login_is_recorded() -> None:
    payload = {
        "nodes": [
            node("boss", "approval", approvers=["ann"]),
            node("pause", "delay", duration=0),
            node("yes", "expression", expression="node.boss.by"),
        ],
        "edges": edges("boss>pause", "pause>yes"),
    }
    forged = codec.encode({"approved": True, "by": "ann"})
    async with v2() as it:
        skips = [await waiting(it, payload, "approval:boss") for _ in range(2)]
        for id, who in zip(skips, (ANN, ROOT), strict=True):
            with acting_as(EVE), refused("not_an_approver", transcribed("ann, admins")):
                await operate(it.engine, id, SkipOperation("boss", (), forged, "ann"))
            with acting_as(who):
                await operate(it.engine, id, SkipOperation("boss", (), forged, "ann"))
            view = await it.end(id)
            assert (output(view), results(view)["boss"]["claimed_by"]) == (who.subject, "ann")
        with acting_as(EVE), refused("not_an_approver"):
            await operate(it.engine, id, ForkOperation("f" * 26, "yes", results={"boss": forged}))
        with acting_as(ANN):
            fork = await operate(it.engine, id, ForkOperation("f" * 26, "yes", results={"boss": forged}))
        assert output(await it.end(fork.id)) == ANN.subject


async def test_a_fork_cannot_reuse_a_decision_for_different_values() -> None:
    payload = {
        "inputs": {"amount": {"default": 5}},
        "nodes": [
            node("price", "expression", expression="inputs.amount"),
            node("boss", "approval"),
            node("tax", "expression", expression="2"),
            node("paid", "expression", expression="inputs.amount + ' by ' + node.boss.by"),
        ],
        "edges": edges("price>boss", "boss>tax", "tax>paid"),
    }
    more = codec.encode({"amount": 5000.0})
    async with v2() as it:
        id = await waiting(it, payload, "approval:boss")
        await send(it, id, "approval:boss", YES, ANN)
        assert output(await it.end(id)) == "5 by token:4f1c (ann)"
        with acting_as(EVE):
            with pytest.raises(Conflict, check=transcribed("boss")):
                await operate(it.engine, id, ForkOperation("a" * 26, "paid", inputs=more))
            with pytest.raises(Conflict, check=transcribed("price")):
                await operate(
                    it.engine, id, ForkOperation("b" * 26, "paid", results={"price": codec.encode(9.0)})
                )
            same = await operate(
                it.engine, id, ForkOperation("c" * 26, "paid", results={"tax": codec.encode(3.0)})
            )
            assert output(await it.end(same.id)) == "5 by token:4f1c (ann)"
            again = await operate(it.engine, id, ForkOperation("d" * 26, "boss", inputs=more))
        await until(lambda: waits(it, again.id) == ["approval:boss"])


LOOP = {
    "inputs": {"amount": {"default": 5}},
    "nodes": [
        node("two", "expression", expression="[1, 2]"),
        node("each", "for_each"),
        node("boss", "approval", approvers=["ann"]),
        node("pause", "delay", duration=0),
        node("paid", "expression", expression="inputs.amount"),
    ],
    "edges": edges("two>each", "each.item>boss", "each.done>pause", "pause>paid"),
}
CHILD = {
    "nodes": [
        node("ask", "sub_workflow", workflow_id="ask"),
        node("pause", "delay", duration=0),
        node("paid", "expression", expression="9"),
    ],
    "edges": edges("ask>pause", "pause>paid"),
}


async def test_a_fork_cannot_reuse_a_decision_in_a_loop_for_different_values() -> None:
    async with v2() as it:
        view = await it.start(LOOP)
        x = it.engine.replica.state.executions[view.id]
        for index in range(2):
            await until(lambda at=(index,): any(s.path == at for s, _ in waiting_for(x, "approval:boss")))
            await send(it, view.id, "approval:boss", YES, ANN, at=("boss", (index,)))
        assert output(await it.end(view.id)) == 5
        with acting_as(EVE):
            with pytest.raises(Conflict, check=transcribed("each")):
                await operate(
                    it.engine, view.id, ForkOperation("a" * 26, "paid", inputs=codec.encode({"amount": 9.0}))
                )
            with refused("not_an_approver", transcribed("boss", "ann, admins")):
                results = {"each": codec.encode([{"approved": True, "by": "ann"}])}
                await operate(it.engine, view.id, ForkOperation("b" * 26, "paid", results=results))
            same = await operate(it.engine, view.id, ForkOperation("c" * 26, "paid"))
        assert output(await it.end(same.id)) == 5


async def test_a_sub_workflows_approvals_cannot_be_bypassed() -> None:
    async with v2() as it:
        await it.register("ask", {"language": 2} | approval_workflow(first=False, approvers=["ann"]))
        parent = await it.start(CHILD)
        await until(lambda: any(waits(it, id) for id in it.engine.replica.state.executions))
        (child,) = [id for id in it.engine.replica.state.executions if waits(it, id)]
        value = codec.encode({"value": {"approved": True, "by": "ann"}})
        with (
            acting_as(EVE),
            refused("not_an_approver", transcribed("boss", "ann, admins")),
        ):
            await operate(it.engine, parent.id, SkipOperation("ask", (), value))
        await send(it, child, "approval:boss", YES, ANN)
        assert output(await it.end(parent.id)) == 9
        with (
            acting_as(EVE),
            pytest.raises(Conflict, check=transcribed()),
        ):
            await operate(
                it.engine, parent.id, ForkOperation("a" * 26, "paid", inputs=codec.encode({"amount": 9.0}))
            )


async def test_pausing_before_a_sub_workflow_does_not_bypass_its_approvals() -> None:
    steps = [node("first", "wait_signal", name="go"), node("ask", "sub_workflow", workflow_id="ask")]
    async with v2() as it:
        await it.register("ask", {"language": 2} | approval_workflow(first=False, approvers=["ann"]))
        parent = await it.start({"nodes": steps, "edges": edges("first>ask")})
        await until(lambda: waits(it, parent.id))
        await operate(it.engine, parent.id, PauseOperation())
        with acting_as(EVE):
            await operate(it.engine, parent.id, SkipOperation("first", (), codec.encode(None)))
            with pytest.raises(Conflict, check=transcribed()):
                await operate(it.engine, parent.id, SkipOperation("ask", (), codec.encode(True)))
        with acting_as(ROOT):
            await operate(it.engine, parent.id, SkipOperation("ask", (), codec.encode(True)))
        assert output(await it.end(parent.id)) is True


@pytest.mark.parametrize("journal_max", [24, 200_000])
async def test_decisions_in_a_loops_sub_workflows_stay_protected_in_forks_of_forks(journal_max: int) -> None:
    payload = {
        "inputs": {"amount": {"default": 5}},
        "nodes": [
            node("many", "expression", expression="range(0, 6)"),
            node("each", "for_each"),
            node("child", "sub_workflow", workflow_id="ask"),
            node("pause", "delay", duration=0),
            node("paid", "expression", expression="inputs.amount"),
        ],
        "edges": edges("many>each", "each.item>child", "each.done>pause", "pause>paid"),
    }
    async with v2(limits=Limits(journal_max=journal_max)) as it:
        ask = {"language": 2, "nodes": [node("boss", "approval", timeout="1ms")]}
        await it.register("ask", ask)
        view = await it.end((await it.start(payload)).id)
        same = await it.end((await operate(it.engine, view.id, ForkOperation("a" * 26, "paid"))).id)
        assert output(same) == 5
        with pytest.raises(Conflict, check=transcribed("each")):
            await operate(
                it.engine, same.id, ForkOperation("b" * 26, "paid", inputs=codec.encode({"amount": 9.0}))
            )


async def test_a_sub_workflow_in_a_summarized_loop_is_assumed_to_contain_a_decision() -> None:
    payload = {
        "inputs": {"amount": {"default": 5}},
        "nodes": [
            node("many", "expression", expression="range(0, 12)"),
            node("each", "for_each"),
            node("child", "sub_workflow", workflow_id="quick"),
            node("pause", "delay", duration=0),
            node("paid", "expression", expression="inputs.amount"),
        ],
        "edges": edges("many>each", "each.item>child", "each.done>pause", "pause>paid"),
    }
    async with v2(limits=Limits(journal_max=24)) as it:
        quick = {"language": 2, "nodes": [node("one", "expression", expression="1")], "edges": []}
        await it.register("quick", quick)
        view = await it.end((await it.start(payload)).id)
        assert output(view) == 5
        with pytest.raises(Conflict, check=transcribed("each")):
            await operate(
                it.engine, view.id, ForkOperation("a" * 26, "paid", inputs=codec.encode({"amount": 9.0}))
            )


async def test_a_dead_letter_does_not_let_a_non_approver_supply_a_decision() -> None:
    def breaks(*_: Any) -> Any:
        raise StepFailed("not now", code="mine", retryable=False)

    charge = StepType("charge", (), "write", breaks, needs_data=False)
    payload = {
        "nodes": [
            node("boss", "approval", approvers=["ann"]),
            node("charge", "charge") | {"policy": {"on_exhausted": "dead_letter"}},
        ],
        "edges": edges("boss>charge"),
    }
    forged = codec.encode({"approved": True, "by": "ann"})
    async with v2(step_types={"charge": charge}) as it:
        id = await waiting(it, payload, "approval:boss")
        await send(it, id, "approval:boss", YES, ANN)
        letters = it.engine.replica.state.deadletters.letters
        await until(lambda: letters)
        with acting_as(EVE), refused("not_an_approver"):
            await change_one(engine_of(it.engine).call_leader, "dl-1", "redrive", forged)
        with acting_as(ROOT):
            await change_one(engine_of(it.engine).call_leader, "dl-1", "redrive", forged)
        await until(lambda: len(it.workers.seen) >= 4)
        given = codec.decode(it.workers.seen[-1].inputs[0])
        assert given == {"approved": True, "by": "local:root", "claimed_by": "ann"}
