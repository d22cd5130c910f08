"""Classes have their times; holds stop erasure, retention and purge, and let go."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as core
from node.coordinator.state.limits import DataLimits, Limits
from node.coordinator.state.privacy.data_classes import DataClass
from node.coordinator.state.privacy.legal_holds import LegalHold
from node.errors import Conflict
from node.features.privacy.erasure import queries as q
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.legal_hold_payloads import record_hold_payloads
from node.features.privacy.erasure.obstacles import ObstacleFinder
from node.features.privacy.erasure.rows import ERASURES, SCRUBS
from node.values.references import PayloadManifest
from tests.features.erasure.rig import ANN, BOB, CEM, DAY, TENANT, in_office, waits
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import failed
from tests.unit.coordinator.rig import MemoryLog

each_kind = pytest.mark.parametrize("kind", ["subject", "workflow", "execution"])


async def hold(office, kind, id):
    return await office.hold("case", **{kind: {"subject": ANN, "workflow": "w", "execution": id.hex()}[kind]})


async def keep(office, name, days):
    await office.do(c.PutDataClass(TENANT, name, DataClass(days * DAY)))


async def swept(office, days):
    office.wait(days * DAY)
    return await office.retention.sweep()


async def test_each_class_goes_at_its_time_and_the_row_with_its_history(office):
    ended = office.ended(ANN)
    live = await office.start(ANN)
    needed = live, office.ended(ANN, feeds=(live,)), office.ended(ANN, kept="k", users=1)
    await keep(office, "payment", 2)
    assert await swept(office, 1.9) == 0
    assert await q.CountExpiring(TENANT, "payment", DAY, b"").execute(office.leader) == q.ExpiringCounts(
        1, 0, b""
    )
    assert await swept(office, 0.2) == 1
    assert office.opens(ended) + office.opens(ended, name="payment") == [True, False]
    assert SCRUBS.of(office.state).last.due
    await swept(office, 28)
    await office.do(c.ExpireKeyRows(list(needed), 1.0))
    assert office.state.key_rows.get(ended) is None
    assert all(office.opens(*needed, name="payment"))


async def test_retention_starts_when_the_last_execution_that_uses_the_data_ends(office):
    parent = await office.start(ANN)
    child = office.ended(ANN, "child", feeds=(parent,))
    await keep(office, "payment", 2)
    office.wait(5 * DAY)
    await office.end(parent)
    await swept(office, 1.9)
    assert office.opens(parent, child, name="payment") == [True, True]
    await swept(office, 0.2)
    assert office.opens(parent, child, name="payment") == [False, False]


async def test_items_that_outlive_their_batch_have_its_times_also_beyond_the_history(office):
    *_, item = office.batch(ANN, BOB)
    await office.erase(ANN, shared=True)
    await keep(office, "payment", 90)
    await swept(office, 31)
    assert office.opens(item) + office.opens(item, name="payment") == [False, True]
    await office.leader.flush()
    await swept(office, 60)
    assert office.state.key_rows.page() == office.state.key_rows.ids_for_subject(BOB) == []


async def test_there_is_no_sweep_until_something_can_be_due(office):
    assert not office.retention.is_due(), "nothing was ever marked"
    await office.do(core.PutVaultRow(TENANT, "classes", "key", b"sealed", b""))
    office.ended(ANN)
    await swept(office, 0)
    office.wait(10 * DAY)
    assert not office.retention.is_due()
    await keep(office, "payment", 11)
    assert office.retention.is_due()
    await swept(office, 0)
    assert not office.retention.is_due()
    office.wait(DAY + 1)
    assert office.retention.is_due()


@each_kind
async def test_a_hold_stops_an_erasure_and_lets_go(office, kind):
    held = await office.start(ANN)
    child, other = office.ended(ANN, "child", feeds=(held,)), office.ended(ANN, "other")
    await hold(office, kind, held)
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
async def test_a_hold_stops_retention_and_lets_go(office, kind):
    held, other = office.ended(ANN), office.ended(BOB, "other")
    await hold(office, kind, held)
    await swept(office, 31)
    await office.do(c.ExpireKeyRows([held], DAY))
    assert office.opens(held, other) == [True, False]
    await office.release("case")
    assert await swept(office, 0) == 1


@each_kind
async def test_a_hold_stops_purges_and_lets_go(office, kind):
    held, other = await office.start(ANN), await office.start(BOB, workflow_id="other")
    for each in held, other:
        await office.end(each, failed("s0", "no", retryable=False))
    await hold(office, kind, held)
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
async def test_a_hold_keeps_big_values_and_lets_go(office, kind, has_ended):
    views = [await office.leader.pin_payload(PayloadManifest(9, 0, (bytes([n]) * 32,)), 60) for n in (1, 2)]
    names = [(await office.leader.payload_stored(each.hash, 60)).hash for each in views]
    held = await office.start(ANN, context=views[0].reference.encoded())
    if has_ended:
        await office.end(held)
    made = await hold(office, kind, held)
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


async def test_what_is_shared_with_a_held_person_stays_until_the_last_hold_ends(office):
    for name in "one", "two":
        await office.hold(name, subject=BOB)
    assert not office.state.holds.executions()
    batch, *_, of_ann, of_bob = office.batch(*[b"m" + bytes([n]) * 10 for n in range(9)], ANN, BOB)
    assert office.state.holds.executions() == {batch.hex()}
    rows = batch, office.ended(b"", follows=batch), of_ann, of_bob, office.ended(ANN)
    await office.erase(ANN, shared=True)
    await office.release("one")
    assert waits(await office.step()) == {"holds": ["two"]}
    assert office.opens(*rows) == [True, True, True, True, False]
    await office.release("two")
    await office.step()
    assert office.opens(*rows) == [False, False, False, True, False]


async def test_what_a_withdrawn_erasure_has_barred_opens_again_unless_another_bars_it(office):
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


async def test_who_comes_back_while_a_hold_keeps_the_erasure_open_is_not_terminated_at_once(office):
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


async def test_holds_and_erasures_are_there_after_a_restart(tmp_path):
    log = MemoryLog()
    async with in_office(tmp_path, log=log) as office:
        batch, *_ = office.batch(ANN, BOB)
        await office.hold("case", subject=BOB)
        await office.ask(ANN, shared=True)
        await office.leader.flush()
    async with in_office(tmp_path, log=log) as office:
        assert waits(await office.step()) == {"holds": ["case"]}
        assert office.state.holds.executions() == {batch.hex()}


async def test_holds_and_classes_are_bounded_and_of_their_tenant(office):
    await office.do(core.Configure(Limits(data=DataLimits(holds_max=1, classes_max=4))))
    await office.do(c.PutLegalHold("other", "case", LegalHold("", "", workflow="w")))
    for _ in range(2):
        await office.hold("case", subject=ANN)
        await keep(office, "salary", 1)
    with pytest.raises(Conflict, check=transcribed()):
        await office.hold("case", subject=BOB)
    with pytest.raises(Conflict, match="holds_max"):
        await office.hold("more", subject=BOB)
    with pytest.raises(Conflict, match="classes_max"):
        await keep(office, "more", 1)
    office.ended(CEM)
    assert (await office.erase(CEM))["status"] == "scrubbing"


async def stored(office, tenant=TENANT):
    view = await office.leader.pin_payload(PayloadManifest(9, 0, (b"1" * 32,), tenant), 60)
    await office.leader.payload_stored(view.hash, 60)
    return view


async def test_a_hold_for_a_workflow_finds_the_big_values_of_its_own_tenant(office):
    view = await stored(office, "shop")
    await office.end(await office.start(ANN, tenant="shop", context=view.reference.encoded()))
    await office.leader.flush()
    made = await office.do(c.PutLegalHold("shop", "case", LegalHold("court", "lea", workflow="w")))
    await record_hold_payloads(office.leader, ("shop", "case"), made)
    office.wait(8 * DAY)
    assert await office.do(core.DropPayloads([view.hash])) == 0


@pytest.mark.parametrize("how", ["erased", "expired"])
async def test_an_upload_that_a_new_hold_has_yet_to_find_goes_with_no_other_execution(office, how):
    view = await stored(office)
    held = await office.start(BOB, context=view.reference.encoded())
    await office.end(held)
    row = office.ended(ANN, uploads=(view.hash,))
    made = await hold(office, "execution", held)
    for is_found in False, True:
        if is_found:
            await record_hold_payloads(office.leader, (TENANT, "case"), made)
        await (office.erase(ANN) if how == "erased" else office.do(c.ExpireKeyRows([row], 0.0)))
        assert (view.hash in office.state.payloads.rows, office.opens(row)) == (True, [not is_found])
