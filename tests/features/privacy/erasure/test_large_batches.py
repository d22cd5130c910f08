"""Tests that a command reads only a few hundred rows of a batch of any size, and that no work is quadratic."""

from __future__ import annotations

import pytest

from node.errors import NotLeader
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.item_rows import ROWS_PER_BATCH
from node.features.privacy.protection.data_classes import DataClass
from node.features.privacy.protection.key_rows import KeyRows, key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS
from tests.features.privacy.erasure.rig import ANN, DAY, TENANT, waits

PEOPLE = [b"m" + n.to_bytes(3, "big") + bytes(7) for n in range(3 * ROWS_PER_BATCH)]


@pytest.fixture
def reads(office, monkeypatch):
    """Return a function that gives the largest number of key rows that one command has read."""
    found, get, propose = [set()], KeyRows.get, office.leader.commands.propose

    async def counted(command, **more):
        found.append(set())
        try:
            return await propose(command, **more)
        finally:
            found[-1:] = [frozenset(found[-1]), set()]

    monkeypatch.setattr(KeyRows, "get", lambda self, id: found[-1].add(id) or get(self, id))
    monkeypatch.setattr(office.leader.commands, "propose", counted)
    return lambda: max(len(each) for each in found if isinstance(each, frozenset))


async def test_a_subject_is_erased_from_a_large_batch_in_small_steps_and_other_keys_remain(office, reads):
    batch, of_ann, *others = office.batch(ANN, *PEOPLE)
    before = [key_rows_of(office.state).part(each, "payment") for each in others]
    await office.leader.replica.flush()
    erased = (await office.erase(ANN, shared=True))["erased"]
    assert (erased["executions"], erased["items"], office.opens(batch, of_ann)) == (1, 1, [False, False])
    assert [key_rows_of(office.state).part(each, "payment") for each in others] == before
    assert reads() < 2 * ROWS_PER_BATCH


async def test_a_legal_hold_placed_between_erasure_steps_protects_all_rows(office):
    rows = office.batch(ANN, *PEOPLE)
    await office.ask(ANN, shared=True)
    assert await office.do(c.EraseKeyRows(TENANT, 1, [rows[1]])) == 0
    await office.hold("case", subject=PEOPLE[-1])
    assert waits(await office.step()) == {"holds": ["case"]}
    assert all(office.opens(*rows))
    await office.release("case")
    await office.step()
    assert office.opens(*rows) == [False, False] + [True] * len(PEOPLE)


async def test_a_large_batch_expires_in_small_steps_even_after_a_leader_stopped(office, reads, monkeypatch):
    rows = office.batch(*PEOPLE)
    await office.leader.replica.flush()
    for name in "payment", "personal":
        await office.do(c.PutDataClass(TENANT, name, DataClass(DAY)))
    office.wait(2 * DAY)

    async def only_one(command, **more):
        await office.do(command, **more)
        raise NotLeader("another leads")

    with monkeypatch.context() as patched:
        patched.setattr(office.leader.commands, "propose", only_one)
        with pytest.raises(NotLeader):
            await office.retention.sweep()
    assert not any(office.opens(*rows))
    await office.retention.sweep()
    assert [row.subjects for _, row in key_rows_of(office.state).page(limit=len(rows))] == [b""] * len(rows)
    office.wait(29 * DAY)
    await office.retention.sweep()
    assert key_rows_of(office.state).page() == []
    assert reads() < 2 * ROWS_PER_BATCH


@pytest.mark.parametrize("how", ["erased", "expired", "held"])
async def test_mutually_linked_sub_workflows_do_not_cause_quadratic_reads(office, monkeypatch, how):
    count, get = 0, KeyRows.get

    def counted(self, id):
        nonlocal count
        count += 1
        return get(self, id)

    monkeypatch.setattr(KeyRows, "get", counted)
    rows = [office.ended(ANN)]
    if how == "held":
        await office.hold("case", subject=ANN)
    for _ in range(300):
        rows.append(office.ended(ANN, feeds=(rows[0],), follows=rows[0]))
        HOLDS.of(office.state).advance_index()
    if how == "expired":
        office.wait(31 * DAY)
        await office.retention.sweep()
    else:
        erased = (await office.erase(ANN))["erased"]["executions"]
        assert erased == (0 if how == "held" else len(rows))
    assert count < 60 * len(rows)
    assert office.opens(*rows) == [how == "held"] * len(rows)
