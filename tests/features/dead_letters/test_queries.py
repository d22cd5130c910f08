"""Tests reading, redriving, resolving and purging dead letters on an engine, including across restarts."""

from __future__ import annotations

import msgspec
import pytest

from node.cluster.rpc.queries import Query
from node.coordinator.run.encoded_values import with_item
from node.coordinator.settings import Settings
from node.coordinator.state.executions.deadletters import DeadLetterLimits
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.limits import Limits
from node.coordinator.state.state import executions_without_next_step
from node.errors import Conflict, NotFound, RequestInvalid
from node.features.dead_letters import queries
from node.features.dead_letters.queries import (
    ChangeDeadLetter,
    GetDeadLetter,
    GroupDeadLetters,
    ListDeadLetters,
    change_all,
    change_one,
)
from node.features.dead_letters.views import DeadLetterFilter
from node.language import codec
from node.language.messages import RetryPolicy, StepPolicy
from node.values.references import PayloadReference
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Seg, done, failed, make_plan
from tests.unit.coordinator.rig import MemoryLog, running
from tests.waiting import until

ALL = DeadLetterFilter()


def plan_of(on: str = "dead_letter", queue: str | None = None, name: str = "plan"):
    policy = StepPolicy(retry=RetryPolicy(max_attempts=1), on_exhausted=on, queue=queue)
    return make_plan([Seg(), Seg(effect="write", after=[0], needs=[0], policy=policy)], name=name)


PLAN = plan_of()
OTHER = plan_of("pause", "slow", name="other")


class Sink:
    """A worker that fails each execution's second step while `fails` is set, and records its key and input
    in `got`.
    """

    def __init__(self) -> None:
        self.fails = True
        self.message = "no stock of 7"
        self.got: list[tuple[str, bytes]] = []

    def __call__(self, task):
        plan = PLAN if task.plan_hash == PLAN.hash else OTHER
        if task.segment == 0:
            return done(plan, 0, codec.encode({"order": task.execution_id[-1]}))
        self.got.append((task.idempotency_key, task.inputs[0]))
        return failed("s1", self.message) if self.fails else done(plan, 1, codec.encode("sold"))


async def make_dead_letters(rig, count: int = 1, plan: str = "plan", **fields) -> list[str]:
    """Start `count` executions, wait until all have dead letters, and return their IDs."""
    before = len(rig.engine.replica.state.deadletters)
    views = await rig.engine.starts.start([rig.request(plan, **fields) for _ in range(count)])
    await until(lambda: len(rig.engine.replica.state.deadletters) >= before + count, every_s=0)
    return [view.id for view in views]


def plans():
    return {"plan": PLAN, "other": OTHER}


async def test_finding_the_execution_of_a_dead_letter_builds_no_write_report(tmp_path, monkeypatch):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        (execution_id,) = await make_dead_letters(rig)
        monkeypatch.delattr(queries, "report_writes")
        assert await queries.execution_of(engine_of(rig.engine).call_leader, "dl-1") == execution_id


async def test_a_dead_letter_is_listed_with_its_details(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        (execution_id,) = await make_dead_letters(rig, tenant="acme")
        (dead_letter,) = (await engine_of(rig.engine).call_leader(ListDeadLetters(ALL))).items
        assert (dead_letter.id, dead_letter.kind, dead_letter.execution_id) == (
            "dl-1",
            "dead_letter",
            execution_id,
        )
        assert (dead_letter.workflow_id, dead_letter.step, dead_letter.queue, dead_letter.tenant) == (
            "w",
            "s1",
            "default",
            "acme",
        )
        assert (dead_letter.error.code, dead_letter.attempts) == ("step_failed", 1)
        assert [error.message for error in dead_letter.errors] == ["no stock of 7"]
        assert dead_letter.payload.steps == ["s0"]
        assert dead_letter.inputs is None
        assert (dead_letter.no_edit, dead_letter.no_value) == ("", "")
        view = await rig.engine.executions.get(execution_id, steps=True)
        assert view.status == "waiting"
        assert view.steps[1].waits_for == transcribed("dl-1")
        assert view.steps[1].error.message == "no stock of 7"
        assert rig.engine.stats()["dead_letters"]["by_queue"] == {"default": 1}
        assert executions_without_next_step(rig.engine.state) == 0


async def test_a_dead_letter_can_be_fetched_with_the_inputs_of_its_step(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        await make_dead_letters(rig)
        dead_letter = await engine_of(rig.engine).call_leader(GetDeadLetter("dl-1", with_inputs=True))
        assert {step: codec.decode(value) for step, value in dead_letter.inputs.items()} == {
            "s0": {"order": "1"}
        }
        for unknown in ("dl-2", "nonsense", ""):
            with pytest.raises(NotFound):
                await engine_of(rig.engine).call_leader(GetDeadLetter(unknown))


async def test_lists_go_newest_first_in_pages_without_gaps(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        await make_dead_letters(rig, 7)
        found, cursor = [], None
        while True:
            page = await engine_of(rig.engine).call_leader(ListDeadLetters(ALL, limit=3, cursor=cursor))
            found += [dead_letter.id for dead_letter in page.items]
            cursor = page.cursor
            if cursor is None:
                break
        assert found == [f"dl-{number}" for number in range(7, 0, -1)]
        with pytest.raises(RequestInvalid):
            await engine_of(rig.engine).call_leader(ListDeadLetters(ALL, cursor="x"))


async def test_similar_failures_form_one_group(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        for number in range(3):
            sink.message = f"no stock of {number}"
            await make_dead_letters(rig)
        sink.message = "the shop is closed"
        await make_dead_letters(rig, plan="other")
        groups = await engine_of(rig.engine).call_leader(GroupDeadLetters(ALL))
        assert [(g.count, g.message, g.sample, g.queues) for g in groups.groups] == [
            (3, "no stock of 2", "dl-3", ["default"]),
            (1, "the shop is closed", "dl-4", ["slow"]),
        ]
        assert (groups.letters, groups.groups_total) == (4, 2)
        first = groups.groups[0]
        assert first.first_at <= first.last_at
        only = await engine_of(rig.engine).call_leader(
            ListDeadLetters(DeadLetterFilter(fingerprint=first.fingerprint))
        )
        assert len(only.items) == 3
        assert (await engine_of(rig.engine).call_leader(GroupDeadLetters(ALL, limit=1))).groups == [first]


async def test_a_redrive_runs_the_step_again_and_the_execution_ends(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        (execution_id,) = await make_dead_letters(rig)
        sink.fails = False
        view = await change_one(engine_of(rig.engine).call_leader, "dl-1", "redrive")
        assert view.id == execution_id
        assert (await rig.engine.executions.get(execution_id, wait_s=5)).status == "completed"
        assert [key for key, _ in sink.got] == [f"{execution_id}:s1", f"{execution_id}:s1:r1"]
        with pytest.raises(NotFound):
            await change_one(engine_of(rig.engine).call_leader, "dl-1", "redrive")
        events = [event.type for event in await rig.engine.executions.history(execution_id)]
        assert "step_dead_lettered" in events
        assert "dead_letter_redriven" in events


async def test_an_edited_input_is_what_the_step_gets(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        (execution_id,) = await make_dead_letters(rig)
        sink.fails = False
        await change_one(
            engine_of(rig.engine).call_leader, "dl-1", "redrive", codec.encode({"order": "other"})
        )
        view = await rig.engine.executions.get(execution_id, wait_s=5)
        assert codec.decode(sink.got[-1][1]) == {"order": "other"}
        assert codec.decode(view.node_results["s0"]) == {"order": "1"}, "what a step gave is not rewritten"


async def test_invalid_replacement_values_are_rejected(tmp_path):
    async with running(tmp_path, plans(), behave=Sink(), settings=Settings(value_bytes_max=1000)) as rig:
        await make_dead_letters(rig)
        failure = codec.encode({"error": {"code": "x"}, "failed_step": "s0"})
        for action, value in (
            ("redrive", b"\xc1"),
            ("redrive", failure),
            ("redrive", codec.encode("x" * 2000)),
            ("purge", codec.encode(1.0)),
            ("resolve", None),
        ):
            with pytest.raises(RequestInvalid):
                await change_one(engine_of(rig.engine).call_leader, "dl-1", action, value)
        assert (await engine_of(rig.engine).call_leader(GetDeadLetter("dl-1"))).id == "dl-1"


async def test_a_given_value_is_the_result_of_the_step(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        (execution_id,) = await make_dead_letters(rig)
        view = await change_one(engine_of(rig.engine).call_leader, "dl-1", "resolve", codec.encode("by hand"))
        assert view.status == "completed"
        assert codec.decode(view.final_output) == "by hand"
        seen = await rig.engine.executions.get(execution_id, steps=True)
        assert [step.status for step in seen.steps] == ["completed", "completed"]


async def test_a_purge_ends_the_execution_with_the_error_of_the_step(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        await make_dead_letters(rig)
        view = await change_one(engine_of(rig.engine).call_leader, "dl-1", "purge")
        assert (view.status, view.error.message) == ("failed", "no stock of 7")


async def test_an_unsafe_edit_is_rejected_with_the_reason(tmp_path):
    policy = StepPolicy(on_exhausted="dead_letter")
    plan = make_plan([Seg(effect="write", policy=policy)])
    async with running(tmp_path, {"plan": plan}, behave=lambda task: failed("s0")) as rig:
        await make_dead_letters(rig)
        assert (await engine_of(rig.engine).call_leader(GetDeadLetter("dl-1"))).no_edit == transcribed()
        with pytest.raises(Conflict, check=transcribed()):
            await change_one(engine_of(rig.engine).call_leader, "dl-1", "redrive", codec.encode(1.0))
        assert (await engine_of(rig.engine).call_leader(GetDeadLetter("dl-1"))).id == "dl-1"


async def test_a_paused_step_is_listed_separately_and_redriven_the_same_way(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        (execution_id,) = await make_dead_letters(rig, plan="other")
        await make_dead_letters(rig)
        assert (await rig.engine.executions.get(execution_id)).status == "paused"
        (dead_letter,) = (
            await engine_of(rig.engine).call_leader(ListDeadLetters(DeadLetterFilter(kind="pause")))
        ).items
        assert (dead_letter.execution_id, dead_letter.expires) == (execution_id, None)
        assert rig.engine.stats()["dead_letters"]["paused"] == 1
        assert rig.engine.stats()["dead_letters"]["waiting"] == 1
        sink.fails = False
        await change_one(engine_of(rig.engine).call_leader, dead_letter.id, "redrive")
        assert (await rig.engine.executions.get(execution_id, wait_s=5)).status == "completed"


async def test_a_dry_run_counts_shows_some_and_does_nothing(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        await make_dead_letters(rig, 8)
        changes = await change_all(engine_of(rig.engine).call_leader, "purge", ALL, dry_run=True)
        assert (changes.matched, changes.done, changes.up_to, changes.dry_run) == (8, 0, 8, True)
        assert [dead_letter.id for dead_letter in changes.sample] == ["dl-8", "dl-7", "dl-6", "dl-5", "dl-4"]
        assert len(rig.engine.replica.state.deadletters) == 8


async def test_a_bulk_redrive_uses_bounded_commands_and_redrives_each_match_once(tmp_path):
    sink = Sink()
    async with running(tmp_path, plans(), behave=sink) as rig:
        await make_dead_letters(rig, 1203)
        await make_dead_letters(rig, 5, plan="other")
        changes = await change_all(
            engine_of(rig.engine).call_leader, "redrive", DeadLetterFilter(queue="default")
        )
        assert (changes.matched, changes.done) == (1203, 1203)
        await until(lambda: rig.engine.replica.state.deadletters.totals.made >= 2 * 1203 + 5)
        keys = [key for key, _ in sink.got]
        assert len(keys) == len(set(keys)) == 2 * 1203 + 5, "those that failed again were not taken twice"
        again = await change_all(
            engine_of(rig.engine).call_leader,
            "redrive",
            DeadLetterFilter(up_to=changes.up_to, kind="dead_letter"),
        )
        assert (again.matched, again.done) == (0, 0)
        sink.fails = False
        purged = await change_all(engine_of(rig.engine).call_leader, "purge", ALL)
        assert purged.done == 1208
        assert rig.engine.replica.state.executions == {}


async def test_dead_letters_and_their_age_survive_a_restart_from_the_log_and_from_the_store(tmp_path):
    log, sink = MemoryLog(), Sink()
    settings = Settings(limits=Limits(dead_letters=DeadLetterLimits(keep_s=0.5)))
    async with running(tmp_path, plans(), log=log, behave=sink, settings=settings) as rig:
        (redriven,) = await make_dead_letters(rig)
        await change_one(
            engine_of(rig.engine).call_leader, "dl-1", "redrive", codec.encode({"order": "edited"})
        )
        await until(lambda: len(rig.engine.replica.state.deadletters), every_s=0)
        await rig.engine.replica.flush()
        (execution_id,) = await make_dead_letters(rig)
        before = (await engine_of(rig.engine).call_leader(ListDeadLetters(ALL))).items
    async with running(tmp_path, plans(), log=log, behave=sink, settings=settings) as rig:
        assert (await engine_of(rig.engine).call_leader(ListDeadLetters(ALL))).items == before
        check_invariants(rig.engine.replica.state)
        assert before[1].payload.is_edited
        assert (await rig.engine.executions.get(execution_id, wait_s=5)).status == "failed", "by its age"
        assert (await rig.engine.executions.get(redriven, wait_s=5)).status == "failed"
        assert rig.engine.replica.state.deadletters.totals.expired == 2


async def test_a_repeated_in_doubt_purge_is_recognized_from_the_history(tmp_path):
    async with running(tmp_path, plans(), behave=Sink()) as rig:
        (execution_id,) = await make_dead_letters(rig)
        purge = ChangeDeadLetter("purge", "dl-1", execution_id)
        assert (await purge.execute(rig.engine, in_doubt=False)).status == "failed"
        assert (await purge.execute(rig.engine, in_doubt=True)).status == "failed"
        for other in (
            (purge, False),
            (ChangeDeadLetter("redrive", "dl-1", execution_id), True),
            (ChangeDeadLetter("purge", "dl-1", "f" * 26), True),
        ):
            with pytest.raises(NotFound, match="dl-1"):
                await other[0].execute(rig.engine, in_doubt=other[1])


def test_editing_an_item_leaves_the_rest_of_the_iteration_context_unchanged() -> None:
    big = PayloadReference(b"\x07" * 32, 100_000, 0xDA)
    item = codec.encode({"item": 1.0, "index": 3.0, "outer": "OUTER"}).replace(
        codec.encode("OUTER"), big.encoded()
    )
    edited = with_item(item, codec.encode({"n": 2.0}))
    assert edited is not None
    assert big.encoded() in edited
    plain = edited.replace(big.encoded(), codec.encode("OUTER"))
    assert codec.decode(plain) == {"item": {"n": 2.0}, "index": 3.0, "outer": "OUTER"}


def test_a_leader_without_the_field_with_writes_accepts_the_query() -> None:
    class Older(Query[None], frozen=True, tag=3):
        id: str
        with_inputs: bool = False

    sent = msgspec.msgpack.encode(GetDeadLetter("dl-1", with_writes=False))
    assert msgspec.msgpack.decode(sent, type=Older) == Older("dl-1")
