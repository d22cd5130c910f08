"""Executions that only wait leave memory, and behave as if they had not."""

import asyncio
import sqlite3
import weakref
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.authorization.tenants import key_of
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.reads.views import nobody_runs, summary_of
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings, with_limits
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.executions import sleeping_rows, sliced_decoding
from node.coordinator.state.executions.call_history import Call, CallEvent, CallHistory
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.executions.trigger_origin import UNLIMITED, TriggerOrigin
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.store.retention_exemptions import RetentionExemptions
from node.coordinator.state.store.sqlite import StoreDamaged
from node.coordinator.state.store.stores import Stores
from node.errors import Overloaded, StorageFull, Unavailable
from node.features import schema
from node.features.analytics.slos.status import SloCountRequest, count_overdue
from node.features.workflows.migrations.preparation import pending_executions
from node.schema.feature_levels import LEVEL_0_23
from tests.sim.coordinator.runtime import virtual_loop
from tests.unit.coordinator.plans import Machine, Seg, done, image, make_plan, put, waits
from tests.unit.coordinator.rig import MemoryLog, running
from tests.waiting import until

PLAN = make_plan([Seg()])
SIGNAL = {"kind": "signal", "name": "go"}


class Replica(Machine):
    """A state machine with real stores."""

    def __init__(self, folder, level=LEVEL):
        super().__init__()
        self.folder, self.stores = folder, Stores(folder, Settings(), schema=schema())
        self.state = self.stores.load()[0]
        self.state.level = level
        self.do(put(PLAN))

    def wait(self, id, wait=SIGNAL, **fields):
        self.report(self.start(PLAN, id, **fields), 0, waits(PLAN, 0, **wait))

    def cancel(self, id):
        self.stores.add_ended(self.do(c.Cancel(id, "")).finished)

    def begin_flush(self):
        self.stores.begin(self.state, len(self.log), 1)

    async def flush(self):
        self.begin_flush()
        await self.finish_flush()

    async def finish_flush(self):
        await self.stores.finish(self.state)
        self.fx, self.attempts = None, {}  # They refer to executions.
        check_invariants(self.state)

    def reloaded(self):
        with closing(LiveStore(self.folder / "live.db", schema())) as store:
            state = store.load()[0]
            check_invariants(state)
            return list(state.executions.awake), image(state)

    def sql(self, statement):
        with closing(sqlite3.connect(self.folder / "live.db")) as connection, connection:
            return connection.execute(statement).fetchall()


@pytest.fixture
async def replica(tmp_path):
    replica = Replica(tmp_path)
    yield replica
    await replica.stores.close()


async def test_only_executions_with_distant_waits_leave_memory_and_a_restart_does_not_load_them(replica):
    replica.wait("signal", context=b"\xa3abc")
    replica.wait("distant", {"duration_s": 60.0})
    replica.wait("near", {"duration_s": 59.0})
    replica.wait("paused")
    replica.do(c.Pause("paused", "ann", "", ""))
    replica.start(PLAN, "running")
    before, distant = image(replica.state), weakref.ref(replica.state.executions["distant"])
    await replica.flush()
    assert list(replica.state.executions.awake) == ["near", "paused", "running"]
    await until(lambda: distant() is None, what="the writer thread to release the flush")
    assert list(replica.state.executions) == ["signal", "distant", "near", "paused", "running"]
    assert image(replica.state) == before
    assert replica.reloaded() == (["near", "paused", "running"], before)


async def test_the_outline_of_a_large_row_is_read_once_until_the_execution_changes(replica, monkeypatch):
    monkeypatch.setattr(sleeping_rows, "OUTLINES_MAX", 2)
    for id in "abc":
        replica.wait(id, context=b"\xda\x40\0" + bytes(0x4000))
    await replica.flush()
    executions, read = replica.state.executions, []

    def summarize(x):
        read.append(x.id)
        return summary_of(x, PLAN, nobody_runs)

    for id in "abacab":
        assert executions.sleeping.outline(id, summarize).summary == summary_of(
            executions[id], PLAN, nobody_runs
        )
    assert "".join(read) == "abcb"

    replica.cancel("b")
    assert executions.sleeping.outline("b", summarize) is None
    await replica.flush()
    assert executions.sleeping.outline("b", summarize) is None


@pytest.fixture
def small_slices(monkeypatch):
    for module in (sliced_decoding, sleeping_rows):
        monkeypatch.setattr(module, "UNSLICED_BYTES_MAX", 0)
    monkeypatch.setattr(sliced_decoding, "ENTRIES_AT_ONCE", 2)


def finish(slices):
    """Return the result of a sliced computation, and the number of its remaining pauses."""
    pauses = 0
    while True:
        try:
            next(slices)
        except StopIteration as ended:
            return ended.value, pauses
        pauses += 1


@pytest.mark.usefixtures("small_slices")
async def test_a_row_that_is_decoded_in_slices_is_the_same(replica):
    replica.wait("a")
    calls = [Call("step", bytes([n]), "a.py:1", n) for n in range(9)]
    history = CallHistory("seed", 1.0, calls, [CallEvent(0, n, 2.0) for n in range(8)], python="3.15")
    row = encode_execution(replace(replica.state.executions["a"], calls=history))
    x, pauses = finish(sliced_decoding.decode_in_slices(row))
    assert x == decode_execution(row)
    assert pauses == 1 + (len(x.journal) + 1) // 2 + 5 + 4


@pytest.mark.usefixtures("small_slices")
@pytest.mark.parametrize("meanwhile", ["nothing", "read", "wakes", "sleeps again", "ends"])
async def test_a_read_in_slices_returns_the_current_execution(replica, meanwhile):
    replica.wait("a")
    await replica.flush()
    executions = replica.state.executions
    await until(lambda: not executions.sleeping._in_use)
    slices = executions.sleeping.get_in_slices("a")
    next(slices)
    other = executions["a"] if meanwhile == "read" else None
    if meanwhile in ("wakes", "sleeps again"):
        replica.do(c.Signal("a", "other", b"\x01"))
    if meanwhile == "ends":
        replica.cancel("a")
    if meanwhile == "sleeps again":
        await replica.flush()
        await until(lambda: not executions.sleeping._in_use)
    x, _ = finish(slices)
    if meanwhile in ("wakes", "ends"):
        assert x is None
    else:
        assert x is executions["a"] is (other or x)
        assert bool(x.signals) == (meanwhile == "sleeps again")


async def test_nothing_sleeps_while_an_older_release_may_read_the_store(tmp_path):
    replica = Replica(tmp_path, LEVEL_0_23 - 1)
    replica.wait("x")
    await replica.flush()
    assert replica.sql("SELECT id FROM sleeping") == []
    replica.state.level = LEVEL
    replica.stores.offer_sleep(replica.state, replica.state.executions["x"])
    await replica.flush()
    assert (replica.sql("SELECT id FROM sleeping"), replica.sql("SELECT * FROM executions")) == ([("x",)], [])
    await replica.stores.close()


async def test_code_that_holds_a_sleeping_execution_sees_its_later_changes(replica):
    replica.wait("x")
    held = replica.state.executions["x"]
    await replica.flush()
    assert not replica.state.executions.awake
    replica.cancel("x")
    assert held.status == "cancelled"


async def test_an_execution_that_has_ended_is_not_found_in_its_outdated_row(replica):
    for id in ("early", "late", "other"):
        replica.wait(id, tags={"a": "b"})
        if id == "early":
            await replica.flush()
    replica.begin_flush()
    assert replica.stores._job.encode_some(replica.state, count_max=100)
    replica.cancel("early")
    replica.cancel("late")  # The running flush writes it as sleeping.
    await replica.finish_flush()
    assert len(replica.sql("SELECT id FROM sleeping")) == 3
    assert list(replica.state.executions) == ["other"]
    assert "early" not in replica.state.executions
    assert "late" not in replica.state.executions
    replica.cancel("other")
    await replica.flush()
    assert [replica.sql(f"SELECT * FROM sleeping{table}") for table in ("", "_tags", "_groups")] == [
        [],
        [],
        [],
    ]


@pytest.mark.parametrize("newest_first", [False, True])
async def test_a_scan_yields_each_execution_once_while_they_wake_and_fall_asleep(
    replica, newest_first, monkeypatch
):
    monkeypatch.setattr("node.coordinator.state.executions.sleeping_rows.PAGE_ROWS", 2)
    ids = [f"x{number}" for number in range(9)]
    for id in ids:
        replica.wait(id)
    replica.do(c.Pause("x3", "ann", "", ""))
    await replica.flush()
    scan = replica.state.executions.select(newest_first=newest_first)
    seen = [next(scan).id]
    replica.do(c.Resume("x3", "ann", "", ""), c.Pause("x4", "ann", "", ""))
    replica.cancel("x5")
    await replica.flush()
    assert list(replica.state.executions.awake) == ["x4"]
    seen += [x.id for x in scan]
    assert seen == sorted({*ids} - {"x5"}, reverse=newest_first)


async def test_a_snapshot_carries_sleeping_executions_and_their_indexes(replica, tmp_path):
    replica.wait("x", tags={"a": "b"})
    await replica.flush()
    other = Replica(tmp_path / "other")
    other.wait("y", tags={"c": "d"})
    await other.flush()
    state, _ = other.stores.install(*replica.stores.begin_snapshot())
    assert (state.executions.awake, image(state)) == ({}, image(replica.state))
    assert other.sql("SELECT * FROM sleeping_tags") == replica.sql("SELECT * FROM sleeping_tags") != []
    assert other.state.executions["y"].tags == {"c": "d"}
    other.stores.release_replaced()
    with pytest.raises(Unavailable):
        other.state.executions.get("y")  # The replaced state must not report it as absent.
    await other.stores.close()


@pytest.mark.parametrize(
    "damage",
    ["UPDATE sleeping SET row = x'c1'", "DROP TABLE sleeping", "UPDATE sleeping SET number = number + 5"],
)
async def test_an_unreadable_row_is_an_error_and_never_an_absent_execution(replica, damage):
    replica.wait("x")
    await replica.flush()
    replica.sql(damage)
    with pytest.raises(StoreDamaged, match=r"live\.db"):
        replica.state.executions.get("x")


async def test_a_legal_hold_on_a_workflow_retains_the_read_records_of_its_sleeping_executions(replica):
    replica.stores.exemptions = lambda: RetentionExemptions(workflows=frozenset({key_of("default", "held")}))
    for id in ("held", "free"):
        replica.wait(id, workflow_id=id)
        replica.stores.add_recorded([FeatureRecord(f"read/{id}", 1, 1, replica.now, b"")])
    for _ in range(3):
        await replica.flush()
        replica.do(after=40 * 86_400.0)
    retained = [
        id for id in ("held", "free") if await replica.stores.recorded(f"read/{id}", below=9, limit=9)
    ]
    assert retained == ["held"]


async def test_an_slo_counts_overdue_executions_that_sleep(replica):
    for id in ("a", "b"):
        replica.wait(id)
    replica.wait("other", workflow_id="other")
    await replica.flush()
    replica.do(c.Pause("a", "ann", "", ""))
    request = SloCountRequest("default", "w", 60.0, (0.0, replica.now + 61))
    [counted] = (await count_overdue(replica.state, [request], replica.now + 100)).counted
    assert [each.late for each in counted.counts] == [2, 0]


def test_the_run_of_a_trigger_holds_a_slot_unless_the_trigger_has_neither_limit_nor_key():
    origin = TriggerOrigin("schedules", "hook", 1.0, 1.0, "schedules/hook", UNLIMITED, "queue")
    assert not origin.holds_slot
    assert replace(origin, most=5).holds_slot
    assert replace(origin, key="customer 7").holds_slot


def test_an_explicit_limit_of_live_executions_also_applies_in_memory_as_it_did_before():
    assert with_limits(Settings(), {"executions_live_max": "900000"}).executions_in_memory_max == 900_000
    both = {"executions_live_max": "900000", "executions_in_memory_max": "5"}
    assert with_limits(Settings(), both).executions_in_memory_max == 5


# ---- On a leader


class LoopClock:
    def monotonic(self):
        return asyncio.get_running_loop().time()

    def wall(self):
        return 1_800_000_000.0 + self.monotonic()


async def at_once(work):
    return work()


@asynccontextmanager
async def leading(folder, wait=SIGNAL, *, log=None, **settings):
    """Run a leader whose workflow waits once. `rig.resumed` has the time at which each execution continued."""
    resumed = {}

    def behave(task):
        if task.resume is None:
            return waits(PLAN, 0, **wait)
        resumed[task.execution_id] = asyncio.get_running_loop().time()
        return done(PLAN, 0)

    options = {"behave": behave, "level": LEVEL, "clock": LoopClock(), "run_blocking": at_once}
    async with running(folder, {"plan": PLAN}, log=log, settings=Settings(**settings), **options) as rig:
        rig.resumed = resumed
        yield rig


async def put_to_sleep(rig, count, **fields):
    results = await rig.engine.starts.start([rig.request(**fields) for _ in range(count)])
    await asyncio.sleep(0.1)
    await rig.engine.replica.flush()
    assert not rig.engine.state.executions.awake
    return [view.id for view in results]


@pytest.mark.parametrize("wait", [{"duration_s": 100.0}, {"kind": "until", "until": 1_800_000_100.0}])
@pytest.mark.parametrize("fails_over", [False, True])
def test_timers_of_sleeping_executions_fire_once_on_time_and_at_a_limited_rate(tmp_path, wait, fails_over):
    async def run():
        log = MemoryLog()
        async with leading(tmp_path, wait, log=log) as rig:
            ids = await put_to_sleep(rig, 500)
            assert (len(rig.engine.leader.timers), rig.engine.stats()["timers"]) == (1, 500)
            if not fails_over:
                return await resumed(rig, ids)
        async with leading(tmp_path, wait, log=log) as rig:
            return await resumed(rig, ids)

    async def resumed(rig, ids):
        await asyncio.sleep(102)
        assert sorted(rig.resumed) == ids
        assert rig.engine.replica.dropped_total == 0
        return sorted(rig.resumed.values())

    times = virtual_loop.run(run())
    assert 100.0 <= times[0] < times[-1] < 100.5
    assert times[199] < times[200] <= times[399] < times[400]


def test_an_execution_that_another_command_wakes_keeps_its_timer(tmp_path):
    async def run():
        async with leading(tmp_path, {"duration_s": 100.0}) as rig:
            [id] = await put_to_sleep(rig, 1)
            await asyncio.sleep(70)
            await rig.engine.commands.propose(c.Pause(id, "ann", "", ""))
            await rig.engine.commands.propose(c.Resume(id, "ann", "", ""))
            await rig.engine.replica.flush()
            await asyncio.sleep(31)
            return rig.resumed[id]

    assert 100.0 <= virtual_loop.run(run()) < 100.2


def test_timers_fire_slowly_and_signals_are_accepted_however_many_executions_are_in_memory(tmp_path):
    async def run():
        async with leading(tmp_path, {"duration_s": 100.0}, executions_in_memory_max=30) as rig:
            ids = [id for _ in range(5) for id in await put_to_sleep(rig, 20)]
            for id in ids[:70]:
                await rig.engine.commands.propose(c.Pause(id, "ann", "", ""))
            assert rig.engine.leader.admission.signal_refusal(rig.engine.state) is None
            await asyncio.sleep(115)
            assert sorted(rig.resumed) == ids[70:]
            return sorted(rig.resumed.values())

    times = virtual_loop.run(run())
    assert times[-1] - times[0] > 1.5


async def test_a_migration_of_listed_executions_ignores_others_that_wake_meanwhile(replica):
    for id in "abc":
        replica.wait(id, workflow_version=1)
    await replica.flush()
    migration = SimpleNamespace(
        executions=["a", "c"],
        workflow_id="w",
        up_to=9,
        to_version=2,
        paused=False,
        selects=lambda version: True,
    )
    found = []
    async for x in pending_executions(replica, "default", migration):
        found.append(x.id)
        replica.do(c.Pause("b", "ann", "", ""))
    assert found == ["a", "c"]


async def test_lists_filter_and_page_through_sleeping_executions(tmp_path, monkeypatch):
    async with leading(tmp_path) as rig:
        tagged = await put_to_sleep(rig, 2, tags={"customer": "Ünï"})
        others = await put_to_sleep(rig, 5)
        await rig.engine.commands.propose(c.Pause(others[2], "ann", "", ""))

        async def listed(**filters):
            pages = [await rig.engine.executions.page(limit=2, **filters)]
            while pages[-1].cursor:
                pages.append(await rig.engine.executions.page(limit=2, cursor=pages[-1].cursor, **filters))
            return [each.id for page in pages for each in page.items][::-1]

        monkeypatch.setattr("node.coordinator.leader.reads.execution_reads.SEARCHED_ROWS_MAX", 3)
        assert await listed() == tagged + others
        assert await listed(status="waiting") == tagged + others[:2] + others[3:]
        assert await listed(status="paused") == [others[2]]
        assert await listed(tag=("customer", "Ünï")) == await listed(text="ünï") == tagged
        assert await listed(tag=("customer", "other")) == await listed(workflow="other") == []
        assert list(rig.engine.state.executions.awake) == [others[2]]


async def test_sleeping_executions_count_as_live_but_not_against_the_memory_limits(tmp_path):
    limits = {"executions_live_max": 7, "executions_in_memory_max": 4, "state_bytes_max": 1500}
    async with leading(tmp_path, **limits) as rig:
        for _ in range(3):
            await put_to_sleep(rig, 2, inputs=b"\xda\x01\xf4" + b"a" * 500)
        accepted, refused = await rig.engine.starts.start([rig.request(), rig.request()])
        assert (type(accepted), type(refused), refused.limit) == (
            ExecutionView,
            Overloaded,
            "executions_live_max",
        )
    async with leading(tmp_path / "other", **limits) as rig:
        results = await rig.engine.starts.start([rig.request() for _ in range(5)])
        assert results[4].limit == "executions_in_memory_max"


async def test_low_disk_space_refuses_starts_before_the_log_and_lets_other_work_continue(
    tmp_path, monkeypatch
):
    async with leading(tmp_path) as rig:
        [id] = await put_to_sleep(rig, 1)
        with monkeypatch.context() as patch:
            usage = type("Usage", (), {"total": 100 << 30, "free": 900 << 20})
            patch.setattr("shutil.disk_usage", lambda path: usage)
            await rig.engine.stores.recheck_space()
            entries = len(rig.log.entries)
            [refused] = await rig.engine.starts.start([rig.request()])
            assert (type(refused), len(rig.log.entries)) == (StorageFull, entries)
            assert "900 MiB free" in refused.message
            assert (await rig.engine.commands.propose(c.Cancel(id, ""))).status == "cancelled"
        await rig.engine.stores.recheck_space()
        await put_to_sleep(rig, 1)


async def test_a_replica_stops_when_a_read_finds_a_damaged_row(tmp_path):
    async with leading(tmp_path, flush_interval_s=0.01) as rig:
        [id] = await put_to_sleep(rig, 1)
        with closing(sqlite3.connect(tmp_path / "live.db")) as connection, connection:
            connection.execute("UPDATE sleeping SET row = x'c1'")
        with pytest.raises(StoreDamaged):
            await rig.engine.executions.get(id)
        with pytest.raises(StoreDamaged):
            await asyncio.wait_for(rig.engine.replica.run_flushes(), 10)


async def test_a_burst_of_starts_leaves_memory_before_the_next_periodic_flush(tmp_path):
    settings = Settings(flush_interval_s=1e3, flush_interval_s_max=1e3, flush_new_executions_max=10)
    async with running(
        tmp_path, {"plan": PLAN}, behave=lambda task: waits(PLAN, 0, **SIGNAL), settings=settings, serve=True
    ) as rig:
        executions, stores = rig.engine.replica.state.executions, rig.engine.stores
        for _ in range(45):
            await rig.engine.starts.start([rig.request()])
        await until(lambda: executions.sleeping.count >= 10)
        assert stores.flushes <= 4
