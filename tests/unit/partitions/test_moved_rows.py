"""A tenant's rows move while the source and its other tenants keep changing."""

from contextlib import closing
from itertools import count

from node.coordinator.run import commands as c
from node.coordinator.state.executions import execution_mover, sleeping_rows
from node.coordinator.state.executions.sleep import timers_of
from node.features import schema
from node.features.partitions.tenant_state import part
from node.values.references import manifest_of
from tests.support.rigs.row_move_rig import Disk, RowMove, rows_of
from tests.unit.coordinator.plans import Machine, chain, waits

WAIT = chain(1, effect="wait")


def machine(*plans):
    created = Machine(*plans)
    created.state.level = schema().level
    return created


def start_waiting(source, id, tenant):
    x = source.start(WAIT, id, tenant=tenant)
    source.report(x, 0, waits(WAIT, 0, duration_s=3600))
    return x


def test_another_tenant_that_falls_asleep_during_the_scan_is_not_copied(tmp_path, monkeypatch):
    monkeypatch.setattr(sleeping_rows, "PAGE_ROWS", 1)
    monkeypatch.setattr(execution_mover, "PAGE_KEYS", 1)
    monkeypatch.setattr(part, "COMMAND_ROWS", 1)
    source, target = machine(WAIT), machine()
    with closing(Disk(tmp_path / "a.db", source)) as disk:
        for id in ("a", "b", "c"):
            start_waiting(source, id, "shop")
        disk.flush()

        def meanwhile():
            if target.state.executions and "other" not in source.state.executions:
                start_waiting(source, "other", "other")
                disk.flush()

        RowMove(source, target, "shop", meanwhile=meanwhile).run()
        assert (list(source.state.executions), list(target.state.executions)) == (["other"], ["a", "b", "c"])


def test_a_tenant_that_keeps_storing_payloads_can_move():
    source, target, numbers = machine(WAIT), machine(), count()
    start_waiting(source, "x", "shop")

    def meanwhile():
        manifest = manifest_of([b"%d" % next(numbers)])._replace(tenant="shop")
        source.do(
            c.PinPayload(manifest.size, manifest.head, manifest.chunks[0], 100.0, "shop"),
            c.PayloadStored(manifest.reference.hash, 100.0),
            c.Signal("x", "news", manifest.reference.encoded()),
        )

    move = RowMove(source, target, "shop", meanwhile=meanwhile)
    move.copy()
    move.finish()
    assert target.state.executions["x"].payloads
    assert rows_of(target.state, "shop") == rows_of(source.state, "shop")


def test_the_purge_cancels_the_timers_of_the_tenant():
    source, cleared = machine(WAIT), []
    timers = list(timers_of(start_waiting(source, "x", "shop")))
    move = RowMove(source, machine(), "shop")
    move.copy()
    move.finish()
    move.purge(source, lambda: cleared.extend(source.fx.timers_cleared))
    assert cleared == timers != []
