"""Operator actions through the coordinator: their effect on the scheduler, restarts, and responses to clients."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.operations import (
    ForkOperation,
    PauseOperation,
    ResumeOperation,
    RetryOperation,
    SkipOperation,
    TerminateOperation,
)
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import executions_without_next_step
from node.coordinator.state.store.history import HistoryReader, HistoryStore
from node.coordinator.state.store.history_pages import HistoryPage, HistoryPlan, HistoryRow
from node.coordinator.state.store.live import LiveStore
from node.errors import Conflict, NotFound, RequestInvalid
from node.features import schema
from node.features.executions.control.queries import operate
from node.features.executions.explanations.why import explain_execution
from node.features.queues.queries import ListQueues, SetQueuePaused
from node.language.messages import StepPolicy
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Seg, chain, done, failed, make_plan, retrying
from tests.unit.coordinator.rig import MemoryLog, raise_level, running

ONE = chain(1, effect="write")
THREE = chain(3, level=2)
TWO = chain(2, effect="write", policy=retrying(3))


def never(task):
    return None


async def settle():
    """Yield to the event loop often enough for pending callbacks to run."""
    for _ in range(50):
        await asyncio.sleep(0)


async def test_a_paused_execution_is_not_dispatched_while_others_are(tmp_path):
    async with running(tmp_path, {"plan": ONE}, capacity=0) as rig:
        first, second = await rig.engine.starts.start([rig.request(), rig.request()])
        paused = await operate(rig.engine, first.id, PauseOperation("ann", "why"))
        assert paused.status == "paused"
        rig.engine.leader.roster.set_capacity("w1", 10)
        assert (await rig.engine.executions.get(second.id, wait_s=5)).status == "completed"
        assert (await rig.engine.executions.get(first.id)).status == "paused"
        assert [task.execution_id for task in rig.workers.seen] == [second.id]
        steps = (await rig.engine.executions.get(first.id, steps=True)).steps
        assert [(step.status, step.waits_for) for step in steps] == [("waiting", "resume")]
        assert [item.id for item in (await rig.engine.executions.page(status="paused")).items] == [first.id]
        await operate(rig.engine, first.id, ResumeOperation())
        assert (await rig.engine.executions.get(first.id, wait_s=5)).status == "completed"
        assert executions_without_next_step(rig.engine.state) == 0


async def test_a_result_of_a_step_that_ran_at_the_pause_counts(tmp_path):
    async with running(tmp_path, {"plan": TWO}, behave=never) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await settle()
        await operate(rig.engine, view.id, PauseOperation())
        rig.workers.finish(rig.workers.seen[0], done(TWO, 0))
        await settle()
        assert len(rig.workers.seen) == 1
        assert (await rig.engine.executions.get(view.id)).node_results == {"s0": b"\x01"}
        await operate(rig.engine, view.id, ResumeOperation())
        await settle()
        assert [task.segment for task in rig.workers.seen] == [0, 1]


async def test_a_pause_survives_a_restart_and_paused_writes_are_not_in_doubt(tmp_path):
    log = MemoryLog()
    async with running(tmp_path, {"plan": ONE}, log=log, capacity=0) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await operate(rig.engine, view.id, PauseOperation("ann", "why"))
        await settle()
        await rig.engine.replica.flush()
    async with running(tmp_path, {"plan": ONE}, log=log) as rig:
        await settle()
        assert (await rig.engine.executions.get(view.id)).status == "paused"
        assert rig.workers.seen == []
        paused = rig.engine.replica.state.executions[view.id].paused
        assert (paused.by, paused.reason) == ("ann", "why")
        await operate(rig.engine, view.id, ResumeOperation())
        assert (await rig.engine.executions.get(view.id, wait_s=5)).status == "completed"


async def test_many_pauses_and_resumes_lose_and_repeat_nothing(tmp_path):
    async with running(tmp_path, {"plan": TWO}, capacity=2) as rig:
        views = await rig.engine.starts.start([rig.request() for _ in range(20)])
        for turn in range(30):
            view = views[turn % 20]
            with contextlib.suppress(Conflict):  # it has ended meanwhile
                await operate(rig.engine, view.id, PauseOperation())
                await asyncio.sleep(0)
                await operate(rig.engine, view.id, ResumeOperation())
        for view in views:
            assert (await rig.engine.executions.get(view.id, wait_s=5)).status == "completed"
        keys = [(task.execution_id, task.segment) for task in rig.workers.seen]
        assert len(keys) == len(set(keys)) == 40


async def test_terminate_stops_a_running_attempt_and_drops_its_late_result(tmp_path):
    async with running(tmp_path, {"plan": TWO}, behave=never) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        waiting = asyncio.ensure_future(rig.engine.executions.get(view.id, wait_s=5))
        await settle()
        ended = await operate(rig.engine, view.id, TerminateOperation("ann", "wrong"))
        assert (ended.status, ended.error.message) == ("terminated", "terminated: wrong")
        assert (await waiting).status == "terminated"
        assert rig.workers.cancelled == [(view.id, 0, (), 1)]
        rig.workers.finish(rig.workers.seen[0], done(TWO, 0))
        await settle()
        again = await rig.engine.executions.get(view.id, steps=True)
        assert (again.status, again.node_results) == ("terminated", {})
        assert [step.status for step in again.steps] == ["outcome_unknown", "pending"]
        assert rig.engine.stats()["reports_dropped_total"] == 1
        await rig.engine.replica.flush()
        assert (await rig.engine.executions.get(view.id)).status == "terminated"
        assert [item.id for item in (await rig.engine.executions.page(status="terminated")).items] == [
            view.id
        ]


async def test_operations_on_ended_or_unknown_executions_are_rejected(tmp_path):
    async with running(tmp_path, {"plan": ONE}) as rig:
        view = await rig.run()
        for operation in (PauseOperation(), ResumeOperation(), TerminateOperation()):
            with pytest.raises(Conflict, match="is already completed"):
                await operate(rig.engine, view.id, operation)
            with pytest.raises(NotFound):
                await operate(rig.engine, "0" * 26, operation)


async def test_an_operation_repeated_after_the_end_returns_the_final_state(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await operate(rig.engine, view.id, TerminateOperation(), key="k")
        await rig.engine.replica.flush()
        assert (await operate(rig.engine, view.id, TerminateOperation(), key="k")).status == "terminated"
        with pytest.raises(Conflict):
            await operate(rig.engine, view.id, TerminateOperation(), key="other")


# ---- retry, skip, fork -----------------------------------------------------------------------------------------


def failing_once(segment):
    """Return (behave, state). The segment's task fails until the test sets the flag in `state`."""
    state = {"mended": False}

    def behave(task):
        if task.segment == segment and not state["mended"]:
            return failed(f"s{segment}", "no route")
        return done(THREE, task.segment)

    return behave, state


@pytest.mark.parametrize("flushed", [False, True])
async def test_a_failed_execution_is_retried_from_history(tmp_path, flushed):
    behave, state = failing_once(1)
    async with running(tmp_path, {"plan": THREE}, behave=behave) as rig:
        view = await rig.run()
        assert view.status == "failed"
        if flushed:
            await rig.engine.replica.flush()
        state["mended"] = True
        await operate(rig.engine, view.id, RetryOperation("ann", "mended"))
        again = await rig.engine.executions.get(view.id, wait_s=5, steps=True)
        assert (again.status, again.error) == ("completed", None)
        assert [step.status for step in again.steps] == ["completed"] * 3
        assert [(task.segment, task.idempotency_key.rpartition(":")[2]) for task in rig.workers.seen] == [
            (0, "s0"), (1, "s1"), (1, "g1"), (2, "g1"),
        ]  # fmt: skip
        assert [item.status for item in (await rig.engine.executions.page()).items] == ["completed"]
        await rig.engine.replica.flush()
        assert [item.status for item in (await rig.engine.executions.page()).items] == ["completed"]
        assert (await rig.engine.executions.page(status="failed")).items == []
        with pytest.raises(Conflict, check=transcribed("completed")):
            await operate(rig.engine, view.id, RetryOperation())
        with pytest.raises(NotFound):
            await operate(rig.engine, "0" * 26, RetryOperation())
        assert executions_without_next_step(rig.engine.state) == 0


async def test_a_retried_execution_is_listed_once_and_survives_a_restart(tmp_path):
    log = MemoryLog()
    behave, state = failing_once(1)
    async with running(tmp_path, {"plan": THREE}, behave=behave, log=log) as rig:
        view = await rig.run()
        await rig.engine.replica.flush()
        state["mended"] = True
        rig.workers.behave = never
        await operate(rig.engine, view.id, RetryOperation(), key="k")
        await settle()
        assert [item.status for item in (await rig.engine.executions.page()).items] == ["running"]
        assert (await rig.engine.executions.page(status="failed")).items == []
        with pytest.raises(Conflict, check=transcribed()):
            await operate(rig.engine, view.id, RetryOperation(), key="other")
        assert (await operate(rig.engine, view.id, RetryOperation(), key="k")).status == "running"
        await rig.engine.replica.flush()
    async with running(tmp_path, {"plan": THREE}, behave=behave, log=log) as rig:
        assert (await rig.engine.executions.get(view.id, wait_s=5)).status in ("completed", "failed")
        await rig.engine.replica.flush()
        assert len((await rig.engine.executions.page()).items) == 1
        types = [event.type for event in await rig.engine.executions.history(view.id)]
        assert types.count("execution_retried") == 1


async def test_concurrent_retries_run_the_execution_once(tmp_path):
    behave, state = failing_once(0)
    async with running(tmp_path, {"plan": THREE}, behave=behave) as rig:
        view = await rig.run()
        await rig.engine.replica.flush()
        state["mended"] = True
        results = await asyncio.gather(
            *[operate(rig.engine, view.id, RetryOperation(), key=f"k{n}") for n in range(5)],
            return_exceptions=True,
        )
        assert sum(isinstance(result, Conflict) for result in results) == 4
        assert (await rig.engine.executions.get(view.id, wait_s=5)).status == "completed"
        assert len(rig.workers.seen) == 4


async def test_a_retry_restores_a_dropped_definition(tmp_path):
    behave, state = failing_once(0)
    async with running(tmp_path, {"plan": THREE}, behave=behave) as rig:
        view = await rig.run()
        await rig.engine.replica.flush()
        del rig.engine.replica.state.definitions[THREE.hash]
        state["mended"] = True
        await operate(rig.engine, view.id, RetryOperation())
        assert (await rig.engine.executions.get(view.id, wait_s=5)).status == "completed"


async def test_a_queued_step_is_skipped_and_a_running_one_is_not(tmp_path):
    async with running(tmp_path, {"plan": THREE}, capacity=0, behave=never) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await settle()
        skipped = await operate(
            rig.engine, view.id, SkipOperation("s0", value=b"\x09", by="ann", reason="why")
        )
        assert skipped.node_results == {"s0": b"\x09"}
        rig.engine.leader.roster.set_capacity("w1", 1)
        await settle()
        assert [task.segment for task in rig.workers.seen] == [1]
        with pytest.raises(Conflict, check=transcribed("s1", "w1")):
            await operate(rig.engine, view.id, SkipOperation("s1"))
        with pytest.raises(NotFound, check=transcribed("nope")):
            await operate(rig.engine, view.id, SkipOperation("nope"))
        with pytest.raises(Conflict, check=transcribed()):
            await operate(rig.engine, view.id, SkipOperation("s2"))
        steps = (await rig.engine.executions.get(view.id, steps=True)).steps
        assert [step.status for step in steps] == ["skipped", "running", "pending"]


async def test_a_step_that_is_skipped_just_after_a_cancel_does_not_keep_its_execution_alive(tmp_path):
    async with running(tmp_path, {"plan": ONE}, capacity=0) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        _, refused = await asyncio.gather(
            rig.engine.operations.cancel(view.id),
            operate(rig.engine, view.id, SkipOperation("s0")),
            return_exceptions=True,
        )
        assert isinstance(refused, Conflict)
        await settle()
        assert (await rig.engine.executions.get(view.id)).status == "cancelled"


async def test_the_failed_step_of_a_failed_execution_is_skipped(tmp_path):
    behave, _ = failing_once(1)
    async with running(tmp_path, {"plan": THREE}, behave=behave) as rig:
        view = await rig.run()
        with pytest.raises(Conflict, check=transcribed("s1")):
            await operate(rig.engine, view.id, SkipOperation("s0"))
        await operate(rig.engine, view.id, SkipOperation("s1", value=b"\x09"))
        again = await rig.engine.executions.get(view.id, wait_s=5)
        assert (again.status, again.node_results["s1"]) == ("completed", b"\x09")


async def test_a_fork_runs_independently_of_its_source(tmp_path):
    async with running(tmp_path, {"plan": THREE}, behave=lambda task: done(THREE, task.segment)) as rig:
        view = await rig.run()
        rig.workers.seen.clear()
        new_id = "f" * 26
        made = await operate(rig.engine, view.id, ForkOperation(new_id, "s1", results={"s0": b"\x07"}))
        assert (made.id, made.origin) == (new_id, view.id)
        ended = await rig.engine.executions.get(new_id, wait_s=5, steps=True)
        assert (ended.status, ended.node_results["s0"]) == ("completed", b"\x07")
        assert [task.segment for task in rig.workers.seen] == [1, 2]
        assert rig.workers.seen[0].inputs in ({0: b"\x07"}, {})
        assert [step.status for step in ended.steps] == ["completed"] * 3
        assert (await rig.engine.executions.get(view.id)).node_results["s0"] == b"\x01"
        assert (await operate(rig.engine, view.id, ForkOperation(new_id, "s1"))).id == new_id  # a repetition
        with pytest.raises(Conflict, check=transcribed()):
            await operate(rig.engine, view.id, ForkOperation("e" * 26, "nope"))
        with pytest.raises(NotFound):
            await operate(rig.engine, "0" * 26, ForkOperation("e" * 26, "s0"))


async def test_forks_without_a_key_are_not_deduplicated(tmp_path):
    async with running(tmp_path, {"plan": THREE}, behave=lambda task: done(THREE, task.segment)) as rig:
        view = await rig.run()
        for key in ("", "~1"):
            made = [
                await operate(rig.engine, view.id, ForkOperation(f"{key:e>25}{n}", step), key=key)
                for n, step in enumerate(("s1", "s2"))
            ]
            assert len({one.id for one in made}) == 2


async def test_a_fork_under_a_clients_key_is_made_once(tmp_path):
    async with running(tmp_path, {"plan": THREE}, behave=lambda task: done(THREE, task.segment)) as rig:
        view = await rig.run()
        first = await operate(rig.engine, view.id, ForkOperation("e" * 26, "s1"), key="k")
        again = await operate(rig.engine, view.id, ForkOperation("f" * 26, "s1"), key="k")
        assert again.id == first.id
        with pytest.raises(RequestInvalid, check=transcribed()):
            await operate(rig.engine, view.id, ForkOperation("f" * 26, "s2"), key="k")


# ---- queues ----------------------------------------------------------------------------------------------------

GPU = make_plan([Seg(effect="write", policy=StepPolicy(queue="gpu"))], name="gpu")


async def test_the_command_that_resumes_a_queue_can_be_pasted_whatever_its_name_is(tmp_path):
    for queue, command in (("big jobs", "resume 'big jobs'"), ("-x", "resume -- -x")):
        plan = make_plan([Seg(effect="write", policy=StepPolicy(queue=queue))], name=queue)
        async with running(tmp_path / queue, {"plan": plan}) as rig:
            await engine_of(rig.engine).call_leader(SetQueuePaused(queue))
            (held,) = await rig.engine.starts.start([rig.request("plan")])
            await settle()
            [reason] = (await explain_execution(rig.engine, held.id)).reasons
            assert reason.to_change == f"thaiyyal-node cluster queues {command}"


async def test_a_paused_queue_dispatches_nothing_while_other_queues_continue(tmp_path):
    log = MemoryLog()
    async with running(tmp_path, {"plan": ONE, "gpu": GPU}, log=log) as rig:
        [_, queue] = await engine_of(rig.engine).call_leader(SetQueuePaused("gpu", by="ann", reason="repair"))
        assert (queue.name, queue.paused_by, queue.reason, queue.workers) == ("gpu", "ann", "repair", 1)
        (held,) = await rig.engine.starts.start([rig.request("gpu")])
        assert (await rig.run()).status == "completed"
        assert [task.plan_hash for task in rig.workers.seen] == [ONE.hash]
        # a second pause does not replace the first
        await engine_of(rig.engine).call_leader(SetQueuePaused("gpu", by="bob"))
        [_, queue] = await engine_of(rig.engine).call_leader(ListQueues())
        assert (queue.waiting, queue.paused_by, queue.handed_out, queue.unfit) == (1, "ann", 0, 0)
        assert queue.waiting_since == held.created_at
        [reason] = (await explain_execution(rig.engine, held.id)).reasons
        assert reason.code == "queue_paused"
        assert reason.text == transcribed("gpu", "ann")
        assert reason.to_change == "thaiyyal-node cluster queues resume gpu"
        await rig.engine.replica.flush()
    async with running(tmp_path, {"plan": ONE, "gpu": GPU}, log=log) as rig:
        await settle()
        assert [view.paused_by for view in await engine_of(rig.engine).call_leader(ListQueues())] == [
            "",
            "ann",
        ]
        rig.request()  # skip the id that was used before the restart
        (second,) = await rig.engine.starts.start([rig.request("gpu")])
        await settle()
        assert rig.workers.seen == []
        await engine_of(rig.engine).call_leader(SetQueuePaused("gpu", False))
        assert (await rig.engine.executions.get(second.id, wait_s=5)).status == "completed"
        idle = await engine_of(rig.engine).call_leader(ListQueues())
        assert [(view.name, view.waiting, view.paused_since) for view in idle] == [
            ("default", 0, None),
            ("gpu", 0, None),
        ]
        with pytest.raises(Conflict, check=transcribed("gpu")):
            await engine_of(rig.engine).call_leader(SetQueuePaused("gpu", False))


async def test_a_snapshot_includes_paused_queues(tmp_path):
    async with running(tmp_path / "a", {"gpu": GPU}) as rig:
        await engine_of(rig.engine).call_leader(SetQueuePaused("gpu", by="ann"))
        await rig.engine.replica.flush()
        _, chunks = rig.engine.stores.begin_snapshot()
        with contextlib.closing(LiveStore(tmp_path / "copy.db", schema())) as copy:
            copied, _ = copy.install(list(chunks))
        assert copied.paused_queues == rig.engine.replica.state.paused_queues
        assert [paused.by for paused in copied.paused_queues.values()] == ["ann"]


def test_a_copied_page_replaces_the_row_of_an_execution_that_was_retried_since(tmp_path):
    def row(number: int, status: str) -> HistoryRow:
        return HistoryRow(number, "a", status, "w", 1.0, 1.0, 2.0, None, None, 1, 1, b"plan", status.encode())

    store = HistoryStore(tmp_path / "history.db", keep_s=1e9, keep_count_max=1000)
    plan = HistoryPlan(b"plan", b"control", b"payload")
    for page in ([row(1, "failed")], [row(5, "completed")], [row(1, "failed")]):  # the last one comes late
        store.mark_gap(store.applied_index + 1, since=0.0)
        assert store.gap is not None
        store.copy_in(HistoryPage(page, [plan], None), store.gap, now=10.0)
    reader = HistoryReader(tmp_path / "history.db")
    assert reader.record("a") == (b"completed", b"control")
    reader.close()
    store.close()


async def test_the_actor_is_the_login_and_a_claimed_name_is_recorded_separately(tmp_path):
    mallory = Caller("token:4f1c (mallory)", "default", "operator", "token", everywhere=True)
    was = {"by": mallory.subject, "claimed_by": "ann"}

    def behave(task):
        return None if task.segment == 0 else failed(THREE, 1)

    async with running(tmp_path, {"plan": THREE}, behave=behave) as rig:
        engine = rig.engine
        await raise_level(engine, LEVEL)

        async def actors_in_history(id):
            """Return the operator actions in the history, with their actors."""
            return [
                (
                    event.type,
                    {name: event.detail[name] for name in ("by", "claimed_by") if name in event.detail},
                )
                for event in await engine.executions.history(id)
                if "by" in event.detail
            ]

        with acting_as(mallory):
            view, other = await engine.starts.start([rig.request(), rig.request()])
            await operate(engine, view.id, PauseOperation("ann"))
            assert engine.replica.state.executions[view.id].paused.by == mallory.subject
            await operate(engine, view.id, ResumeOperation("ann"))
            await settle()
            rig.workers.finish(rig.workers.seen[0], done(THREE, 0))
            assert (await engine.executions.get(view.id, wait_s=5)).status == "failed"
            await operate(engine, view.id, RetryOperation("ann"))
            assert (await engine.executions.get(view.id, wait_s=5)).status == "failed"
            await operate(engine, view.id, SkipOperation("s1", (), b"\x01", "ann"))
            fork = await operate(engine, view.id, ForkOperation("f" * 26, "s1", by="ann"))
            await operate(engine, other.id, TerminateOperation("ann"))
            assert [what for what, _ in await actors_in_history(view.id)] == [
                "execution_paused",
                "execution_resumed",
                "execution_retried",
                "execution_retried",
                "step_skipped",
            ]
            assert all(who == was for _, who in await actors_in_history(view.id))
            assert await actors_in_history(fork.id) == [("execution_forked", was)]
            assert await actors_in_history(other.id) == [("execution_terminating", was)]

            (queue,) = [
                each
                for each in await engine_of(engine).call_leader(SetQueuePaused("q", by="ann"))
                if each.name == "q"
            ]
            assert (queue.paused_by, queue.claimed_by) == (mallory.subject, was.get("claimed_by", ""))
            member = await engine.cluster.pause_member("n1", by="ann")
            assert (member.paused.by, member.paused.claimed_by) == (mallory.subject, "ann")
