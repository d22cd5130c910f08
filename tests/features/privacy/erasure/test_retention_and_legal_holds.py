"""Tests the retention periods of data classes, and that legal holds block erasure, retention and purges."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as core
from node.coordinator.state.limits import DataLimits, Limits
from node.errors import Conflict
from node.features.privacy.erasure import queries as q
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.legal_hold_payloads import record_hold_payloads
from node.features.privacy.erasure.obstacles import ObstacleFinder
from node.features.privacy.erasure.rows import ERASURES, SCRUBS
from node.features.privacy.protection.data_classes import DataClass
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS, LegalHold
from node.values.references import PayloadManifest
from tests.features.privacy.erasure.rig import ANN, BOB, CEM, DAY, TENANT, erasure_rig, waits
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import failed
from tests.unit.coordinator.rig import MemoryLog

each_kind = pytest.mark.parametrize("kind", ["subject", "workflow", "execution"])


async def place_legal_hold(office, kind, id):
    return await office.hold("case", **{kind: {"subject": ANN, "workflow": "w", "execution": id.hex()}[kind]})


async def set_retention(office, name, days):
    await office.do(c.PutDataClass(TENANT, name, DataClass(days * DAY)))


async def sweep_after(office, days):
    office.wait(days * DAY)
    return await office.retention.sweep()


async def test_each_data_class_expires_on_time_and_the_key_row_expires_with_the_history(office):
    ended = office.ended(ANN)
    live = await office.start(ANN)
    needed = live, office.ended(ANN, feeds=(live,)), office.ended(ANN, kept="k", users=1)
    await set_retention(office, "payment", 2)
    assert await sweep_after(office, 1.9) == 0
    assert await q.CountExpiring(TENANT, "payment", DAY, b"").execute(office.leader) == q.ExpiringCounts(
        1, 0, b""
    )
    assert await sweep_after(office, 0.2) == 1
    assert office.opens(ended) + office.opens(ended, name="payment") == [True, False]
    assert SCRUBS.of(office.state).last.due
    await sweep_after(office, 28)
    await office.do(c.ExpireKeyRows(list(needed), 1.0))
    assert key_rows_of(office.state).get(ended) is None
    assert all(office.opens(*needed, name="payment"))


async def test_retention_starts_when_the_last_execution_that_uses_the_data_ends(office):
    parent = await office.start(ANN)
    child = office.ended(ANN, "child", feeds=(parent,))
    await set_retention(office, "payment", 2)
    office.wait(5 * DAY)
    await office.end(parent)
    await sweep_after(office, 1.9)
    assert office.opens(parent, child, name="payment") == [True, True]
    await sweep_after(office, 0.2)
    assert office.opens(parent, child, name="payment") == [False, False]


async def test_items_that_outlive_their_batch_follow_its_retention_even_beyond_the_history(office):
    *_, item = office.batch(ANN, BOB)
    await office.erase(ANN, shared=True)
    await set_retention(office, "payment", 90)
    await sweep_after(office, 31)
    assert office.opens(item) + office.opens(item, name="payment") == [False, True]
    await office.leader.replica.flush()
    await sweep_after(office, 60)
    assert key_rows_of(office.state).page() == key_rows_of(office.state).ids_for_subject(BOB) == []


async def test_there_is_no_sweep_until_something_can_be_due(office):
    assert not office.retention.is_due(), "nothing was ever marked"
    await office.do(core.PutVaultRow(TENANT, "classes", "key", b"sealed", b""))
    office.ended(ANN)
    await sweep_after(office, 0)
    office.wait(10 * DAY)
    assert not office.retention.is_due()
    await set_retention(office, "payment", 11)
    assert office.retention.is_due()
    await sweep_after(office, 0)
    assert not office.retention.is_due()
    office.wait(DAY + 1)
    assert office.retention.is_due()


@each_kind
async def test_a_legal_hold_blocks_an_erasure_until_it_is_released(office, kind):
    held = await office.start(ANN)
    child, other = office.ended(ANN, "child", feeds=(held,)), office.ended(ANN, "other")
    await place_legal_hold(office, kind, held)
    assert waits(await office.erase(ANN, now=True)) == {"holds": ["case"]}
    await office.do(c.TerminateForErasure(TENANT, 1, [(held.hex(), held)]))
    assert held.hex() in office.state.executions
    await office.end(held)
    assert not ObstacleFinder(office.state).obstacles_of(held).allows_erasure(takes_shared=True)
    await office.do(c.EraseKeyRows(TENANT, 1, [held, child]))
    assert (
        office.opens(held, child, other)
        == office.barred(held, child, other)
        == [True, True, kind == "subject"]
    )
    await office.release("case")
    assert (await office.step())["erased"]["executions"] == 3
    assert not any(office.opens(held, child, other))


@each_kind
async def test_a_legal_hold_blocks_retention_until_it_is_released(office, kind):
    held, other = office.ended(ANN), office.ended(BOB, "other")
    await place_legal_hold(office, kind, held)
    await sweep_after(office, 31)
    await office.do(c.ExpireKeyRows([held], DAY))
    assert office.opens(held, other) == [True, False]
    await office.release("case")
    assert await sweep_after(office, 0) == 1


@each_kind
async def test_a_legal_hold_blocks_purges_until_it_is_released(office, kind):
    held, other = await office.start(ANN), await office.start(BOB, workflow_id="other")
    for each in held, other:
        await office.end(each, failed("s0", "no", retryable=False))
    await place_legal_hold(office, kind, held)
    with pytest.raises(Conflict, check=transcribed()):
        await office.do(core.PurgeDeadLettersCommand([1]))
    assert await office.do(core.PurgeDeadLettersCommand([1, 2])) == [2]
    office.wait(31 * DAY)
    await office.do(core.TimerFired(held.hex(), 0, (), 2))
    assert office.state.deadletters.letters[1].expires > office.state.now
    await office.release("case")
    office.wait(DAY)
    await office.do(core.TimerFired(held.hex(), 0, (), 2))
    assert not office.state.deadletters


@each_kind
@pytest.mark.parametrize("has_ended", [True, False])
async def test_a_legal_hold_retains_large_payloads_until_it_is_released(office, kind, has_ended):
    views = [
        await office.leader.payload_pins.pin(PayloadManifest(9, 0, (bytes([n]) * 32,)), 60) for n in (1, 2)
    ]
    names = [(await office.leader.payload_pins.mark_stored(each.hash, 60)).hash for each in views]
    held = await office.start(ANN, context=views[0].reference.encoded())
    if has_ended:
        await office.end(held)
    made = await place_legal_hold(office, kind, held)
    office.wait(8 * DAY)
    assert await office.do(core.DropPayloads(names)) == 0, "nobody knows yet which of them it needs"
    if has_ended:
        await record_hold_payloads(office.leader, (TENANT, "case"), made)
    else:
        await office.do(c.AddLegalHoldPayloads(TENANT, "case", made.at, [], True))
        await office.end(held)
    office.wait(8 * DAY)
    await office.do(core.DropPayloads(names))
    assert list(office.state.payloads.rows) == names[:1]
    await office.release("case")
    assert await office.do(core.DropPayloads(names)) == 1


async def test_data_shared_with_a_subject_under_legal_hold_stays_until_the_last_hold_ends(office):
    for name in "one", "two":
        await office.hold(name, subject=BOB)
    assert not HOLDS.of(office.state).executions()
    batch, *_, of_ann, of_bob = office.batch(*[b"m" + bytes([n]) * 10 for n in range(9)], ANN, BOB)
    assert HOLDS.of(office.state).executions() == {batch.hex()}
    rows = batch, office.ended(b"", follows=batch), of_ann, of_bob, office.ended(ANN)
    await office.erase(ANN, shared=True)
    await office.release("one")
    assert waits(await office.step()) == {"holds": ["two"]}
    assert office.opens(*rows) == [True, True, True, True, False]
    await office.release("two")
    await office.step()
    assert office.opens(*rows) == [False, False, False, True, False]


async def test_withdrawing_an_erasure_unblocks_its_data_unless_another_erasure_blocks_it(office):
    await office.hold("case", workflow="w")
    both = office.ended(ANN + BOB)
    for each in ANN, BOB:
        await office.erase(each, shared=True)
    later = await office.start(BOB)
    await office.step()
    assert office.barred(both, later) == [True, True]
    await office.do(c.WithdrawErasure(TENANT, 2))
    assert (await office.step(2))["status"] == "withdrawn"
    assert office.barred(both, later) == [True, False]
    assert not ERASURES.of(office.state)[TENANT, 2].subject


async def test_a_new_execution_is_not_terminated_at_once_while_a_legal_hold_delays_the_erasure(office):
    await office.hold("case", execution=office.ended(ANN).hex())
    await office.erase(ANN, now=True)
    office.wait(20 * DAY)
    await office.start(ANN)
    erasure = await office.step()
    assert (erasure["terminated"], erasure["overdue"], list(waits(erasure))) == (
        0,
        False,
        ["holds", "executions"],
    )


async def test_legal_holds_and_erasures_survive_a_restart(tmp_path):
    log = MemoryLog()
    async with erasure_rig(tmp_path, log=log) as office:
        batch, *_ = office.batch(ANN, BOB)
        await office.hold("case", subject=BOB)
        await office.ask(ANN, shared=True)
        await office.leader.replica.flush()
    async with erasure_rig(tmp_path, log=log) as office:
        assert waits(await office.step()) == {"holds": ["case"]}
        assert HOLDS.of(office.state).executions() == {batch.hex()}


async def test_legal_holds_and_data_classes_are_limited_and_scoped_to_their_tenant(office):
    await office.do(core.Configure(Limits(data=DataLimits(holds_max=1, classes_max=4))))
    await office.do(c.PutLegalHold("other", "case", LegalHold("", "", workflow="w")))
    for _ in range(2):
        await office.hold("case", subject=ANN)
        await set_retention(office, "salary", 1)
    with pytest.raises(Conflict, check=transcribed()):
        await office.hold("case", subject=BOB)
    with pytest.raises(Conflict, match="holds_max"):
        await office.hold("more", subject=BOB)
    with pytest.raises(Conflict, match="classes_max"):
        await set_retention(office, "more", 1)
    office.ended(CEM)
    assert (await office.erase(CEM))["status"] == "scrubbing"


async def stored(office, tenant=TENANT):
    view = await office.leader.payload_pins.pin(PayloadManifest(9, 0, (b"1" * 32,), tenant), 60)
    await office.leader.payload_pins.mark_stored(view.hash, 60)
    return view


async def test_a_legal_hold_on_a_workflow_finds_the_payloads_of_its_own_tenant(office):
    view = await stored(office, "shop")
    await office.end(await office.start(ANN, tenant="shop", context=view.reference.encoded()))
    await office.leader.replica.flush()
    made = await office.do(c.PutLegalHold("shop", "case", LegalHold("court", "lea", workflow="w")))
    await record_hold_payloads(office.leader, ("shop", "case"), made)
    office.wait(8 * DAY)
    assert await office.do(core.DropPayloads([view.hash])) == 0


@pytest.mark.parametrize("how", ["erased", "expired"])
async def test_a_shared_upload_is_not_deleted_while_a_new_legal_hold_is_still_searching(office, how):
    view = await stored(office)
    held = await office.start(BOB, context=view.reference.encoded())
    await office.end(held)
    row = office.ended(ANN, uploads=(view.hash,))
    made = await place_legal_hold(office, "execution", held)
    for is_found in False, True:
        if is_found:
            await record_hold_payloads(office.leader, (TENANT, "case"), made)
        await (office.erase(ANN) if how == "erased" else office.do(c.ExpireKeyRows([row], 0.0)))
        assert (view.hash in office.state.payloads.rows, office.opens(row)) == (True, [not is_found])
