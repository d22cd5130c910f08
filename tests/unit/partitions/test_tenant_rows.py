"""A tenant's rows arrive in another partition with the same meaning, and leave nothing in the source."""

from contextlib import closing

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN
from node.coordinator.state.limits import Limits
from node.coordinator.state.tables import OnDiskRows, Table, _types
from node.errors import Conflict
from node.features import schema
from node.features.kv.state import DeleteKv, PutKv
from node.features.partitions.tenant_state.state import ImportRows, PurgeRows, TableChanges
from node.language import codec
from node.language.messages import StepPolicy
from tests import formats
from tests.support.rigs.row_move_rig import Disk, RowMove, commit, rows_of
from tests.support.rigs.saga_rig import SagaDriver, step, workflow
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, start, waits
from tests.unit.coordinator.sagas.test_compensation import call, trip

PLAN = make_plan([Seg(effect="wait", policy=StepPolicy(on_exhausted="dead_letter"))])
TABLES = [table for table in schema().tables if isinstance(table, Table)]
MOVED_BY_OTHER_MEANS = {
    "payloads",  # with their chunks
    "key_subjects",  # an index of `key_rows`
}


def machine(now=1000.0):
    made = Machine(PLAN, now=now)
    made.state.level = schema().level
    return made


def dead_letter(at, id, tenant="shop"):
    x = at.start(PLAN, id, tenant=tenant)
    at.report(x, 0, failed(None, retryable=False))
    return at.attempt(x, 0).dead


def test_every_table_belongs_to_the_cluster_or_says_how_its_rows_move():
    """See node/coordinator/state/row_movers.py."""
    staying = {t.name for t in schema().tables if t.home != "cluster" and getattr(t, "mover", None) is None}
    assert staying == MOVED_BY_OTHER_MEANS
    assert not [t.name for t in TABLES if t.home == "cluster" and "tenant" in t.key_columns and not t.mover]


def indexes(rows):
    """Return the attributes of a table that hold collections, without their empty entries."""
    names = [name for kind in type(rows).__mro__ for name in getattr(kind, "__slots__", ())]
    found = {name: getattr(rows, name) for name in names if name not in ("changed", "touched")}
    return {
        name: {key: each for key, each in value.items() if each or each is None}
        if isinstance(value, dict)
        else value
        for name, value in found.items()
        if isinstance(value, dict | set | list)
    }


@pytest.mark.parametrize(
    "table", [t for t in TABLES if t.mover and t.name != "kv_done"], ids=lambda t: t.name
)
def test_storing_and_deleting_a_row_maintains_the_indexes_that_loading_builds(table):
    moved, loaded, empty = (schema().state() for _ in range(3))
    if isinstance(table.of(moved), OnDiskRows):
        return
    key_type, row_type = _types(table.rows)
    key, row = (formats._value(formats.type_info(kind), "name", 0) for kind in (key_type, row_type))
    key = row.number if table.name == "dead_letters" else key
    table.of(loaded).load([(key, row)])
    assert table.mover.decode(table.mover.encode(key, row)) == (key, row)
    table.mover.add(moved, key, row)
    table.mover.after_changes(moved)
    table.of(moved).changed.clear()
    assert indexes(table.of(moved)) == indexes(table.of(loaded))
    table.mover.delete(moved, key)
    table.mover.after_changes(moved)
    assert indexes(table.of(moved)) == indexes(table.of(empty))


@pytest.mark.parametrize("offset_s", [-500.0, 500.0])
def test_timers_and_expiries_have_the_same_time_left_in_the_target(offset_s):
    source, target = machine(), machine(1000.0 + offset_s)
    source.do(c.Configure(Limits(dedupe_keep_s=100.0)))
    target.do(c.Configure(Limits(dedupe_keep_s=100.0)))
    rate = codec.encode({"count": 1.0, "window_s": 50.0})
    for id, wait in enumerate(
        [
            waits(PLAN, 0, duration_s=10.0),
            waits(PLAN, 0, "cache_set", name="k", data=b"\x01", duration_s=20.0),
            *[waits(PLAN, 0, "rate", name="r", data=rate)] * 2,
            failed(None, retryable=False),
        ]
    ):
        source.report(source.start(PLAN, f"x{id}", tenant="shop", timeout_s=60.0, key=f"k{id}"), 0, wait)
    source.do(
        c.ForceBreaker("shop", "http", "h", "auto", "ann", ""),
        c.MoveBreaker("shop", "http", "h", "open", 0.0, 9.0, ""),
    )

    def time_left(at):
        state = at.state
        ends = [row.ends for rows in (state.keyed.cache, state.keyed.rates) for row in rows.values()]
        ends += [row.until for row in state.breakers.rows.values()]
        ends += [row.expires for row in state.deadletters.letters.values()]
        return [end - at.now for end in (*ends, *(timer.due for timer in outstanding(state)[1]))]

    before = time_left(source)
    RowMove(source, target, "shop").run()
    assert len(before) == 11
    assert time_left(target) == before
    target.do(after=99.0)
    assert len(target.state.dedupe) == 5
    target.do(after=1.0)
    assert not target.state.dedupe


def test_keys_of_finished_executions_arrive_and_expire_before_newer_keys_of_other_tenants():
    source, target = machine(), machine()
    source.report(source.start(PLAN, "old", tenant="shop", key="k"), 0, done(PLAN, 0))
    source.do(after=80_000.0)
    target.do(start(PLAN, "newer", tenant="other", key="k"), after=80_000.0)
    RowMove(source, target, "shop").run()
    assert target.do(start(PLAN, "again", tenant="shop", key="k")).answers[0].id == "old"
    target.do(after=7_000.0)
    assert list(target.state.dedupe) == [("other", "k")]


def test_sleeping_executions_stay_asleep_during_the_copy_and_sleep_again_in_the_target(tmp_path):
    source, target = machine(), machine()
    with (
        closing(Disk(tmp_path / "a", source)) as source_disk,
        closing(Disk(tmp_path / "b", target)) as target_disk,
    ):
        for id, tenant in enumerate(["shop", "other", "shop"]):
            source.report(source.start(PLAN, f"x{id}", tenant=tenant), 0, waits(PLAN, 0, "signal", name="go"))
        source_disk.flush()
        move = RowMove(source, target, "shop", meanwhile=target_disk.flush)
        assert move.copy() == 0
        assert (source.state.executions.sleeping.count, target.state.executions.sleeping.count) == (3, 2)
        source.do(c.Terminate("x0", "ann", "", ""), c.Terminate("x1", "ann", "", ""))
        move.finish()
        move.purge(source)
        assert (list(source_disk.restarted().executions), list(target_disk.restarted().executions)) == (
            [],
            ["x2"],
        )
        assert type(source.state.changed) is dict


def test_a_revision_is_never_reused_and_a_repeated_write_gets_its_first_response():
    source, target = machine(), machine()
    target.do(PutKv("other", "k", b"1", None, "other/1"))
    first = source.do(PutKv("shop", "k", b"1", None, "shop/1")).answers[0]
    source.do(PutKv("shop", "gone", b"1", None, "shop/2"), DeleteKv("shop", "gone", None, "shop/3"))
    source.do(
        *[PutKv("third", "k", b"1", None, f"third/{n}") for n in range(9)],
        PutKv("shop", "k", b"2", 1, "shop/4"),
    )
    RowMove(source, target, "shop").run()
    assert target.do(PutKv("shop", "k", b"1", None, "shop/1")).answers[0] == first
    assert target.do(PutKv("shop", "k", b"3", 13, "shop/5")).answers[0].revision == 14
    assert source.do(PutKv("third", "k", b"1", None, "third/last")).answers[0].revision == 14


def test_dead_letters_keep_their_numbers_and_later_ones_are_higher_and_unique():
    source, target = machine(), machine()
    numbers = [dead_letter(source, "a")]
    RowMove(source, target, "shop").run()
    numbers.append(dead_letter(target, "b"))
    stays = dead_letter(source, "c", "other")
    RowMove(target, source, "shop", epoch=2).run()
    numbers.append(dead_letter(source, "d"))
    assert numbers == sorted(set(numbers))
    assert source.do(c.RedriveDeadLettersCommand([*numbers, stays])).answers == [[*numbers, stays]]
    assert dead_letter(target, "e", "other") not in numbers


def test_a_parent_compensates_its_completed_children_after_a_move():
    source, target = SagaDriver(), SagaDriver()
    source.register("trip", trip())
    source.register("middle", workflow([call()]))
    nodes = [step("call", "sub_workflow", workflow_id="middle"), step("go", "wait_signal", name="go")]
    source.start(workflow(nodes, "call go"))
    source.run()
    before = dict(COMPENSABLE_CHILDREN.of(source.state))
    RowMove(source, target, "default").run()
    assert (COMPENSABLE_CHILDREN.of(source.state), COMPENSABLE_CHILDREN.of(target.state)) == ({}, before)
    target.executions = {id: replace(x, recording=0) for id, x in source.executions.items()}
    target._plans, target._recordings.applied = source._plans, lambda fx: None
    target.apply(c.Cancel(next(iter(target.state.executions)), ""))
    target.run()
    assert source.written[-2:] == ["undo_hotel", "undo_flight"]  # The steps of its plans write to its list.
    assert not target.state.executions


def test_a_tenant_that_does_not_fit_is_refused_before_any_row_is_sent():
    source, target = machine(), machine()
    target.do(c.Configure(Limits(workflows_max=1)), c.RegisterWorkflow("other/w", PLAN.hash, "", ""))
    source.do(c.RegisterWorkflow("shop/w", PLAN.hash, "", ""))
    move = RowMove(source, target, "shop")
    with pytest.raises(Conflict, match="workflows_max"):
        move.copy()
    assert not move.sent


@pytest.mark.parametrize(
    "tables",
    [
        {"kv": TableChanges([], [["other", "k"]])},
        {"executions": TableChanges([], ["theirs"])},
        {"failure_handlers": TableChanges([("other", b"\x90")], [])},
        {"executions": TableChanges([(b"damaged",)], [])},
        {"members": TableChanges([], ["a"])},
    ],
)
async def test_rows_of_other_tenants_and_malformed_rows_are_refused(tables):
    source, target = machine(), machine()
    target.do(PutKv("other", "k", b"1", None, "other/1"), start(PLAN, "theirs", tenant="other"))
    before, move = rows_of(target.state, "other"), RowMove(source, target, "shop")
    with pytest.raises(Conflict):
        await move.send(ImportRows(None, tables))
    assert rows_of(target.state, "other") == before


def test_a_delayed_purge_does_not_delete_a_tenant_that_has_come_back():
    source, target = machine(), machine()
    source.start(PLAN, "x", tenant="shop")
    RowMove(source, target, "shop").run()
    RowMove(target, source, "shop", epoch=2).run()
    with pytest.raises(Conflict):
        commit(source, PurgeRows("shop", 1, {"executions": ["x"]}))
    assert "x" in source.state.executions
