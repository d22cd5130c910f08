"""Tests an erasure from its request to its receipt, on an in-process coordinator."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as core
from node.coordinator.state.limits import DataLimits, Limits
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotLeader, StorageFull
from node.features.audit.log.verification.export_verifier import read_authorities
from node.features.backup.state import PauseAfterRestore
from node.features.privacy.erasure import queries as q
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.background import ErasureService
from node.features.privacy.erasure.item_rows import ROWS_PER_BATCH
from node.features.privacy.erasure.receipts import verify_receipt
from node.features.privacy.erasure.rows import ERASURES, OPEN, SCRUBS
from node.features.privacy.erasure.subject_digests import mentions_subject
from node.features.privacy.protection.key_rows import key_rows_of
from node.identity.chain_signatures import SignedHeadInvalid
from node.identity.identity import bootstrap_cluster
from tests.features.privacy.erasure.rig import ANN, BOB, CEM, DAY, TENANT, waits
from tests.transcripts import transcribed


async def test_erasures_of_one_day_share_a_scrub_and_retain_no_subject_digest(office):
    rows = office.ended(ANN, hosts=("bank",)), office.ended(ANN, kept="k", users=1), office.ended(CEM)
    await office.leader.replica.flush()
    assert waits(await office.erase(ANN)) == {"scrub": []}
    assert office.opens(*rows) == [False, False, True]
    assert ANN not in encode(
        [dict(ERASURES.of(office.state).items())[TENANT, 1], key_rows_of(office.state).page()]
    )
    office.wait(DAY / 2)
    assert waits(await office.erase(BOB)) == {"scrub": []}
    office.wait(DAY / 2)
    assert waits(await office.step()) == {"voters": ["n1"]}
    await office.erase(CEM)
    await office.confirm("n1")
    assert [(await office.step(number))["status"] for number in (1, 2, 3)] == ["done", "done", "scrubbing"]
    erased = (await office.step())["receipt"]["receipt"]["erased"]
    assert (erased["executions"], erased["values"], erased["hosts"]) == (1, 1, ["bank"])
    assert SCRUBS.of(office.state).last.number == 1


async def test_an_unavailable_voter_is_listed_until_it_confirms_or_is_removed(office):
    for node in "back", "lost", "standby":
        await office.join(node)
    await office.erase(ANN, now=True)
    await office.confirm("n1")
    await office.confirm("back")
    await office.do(c.ConfirmScrub("standby", 1, has_no_keys=True))
    assert not (await office.step())["overdue"]
    office.wait(DAY)
    late = await office.step()
    assert (late["overdue"], "lost" in waits(late)["away"]) == (True, True)
    with pytest.raises(Conflict):
        await office.do(c.FinishErasure(TENANT, 1, "{}", ""))
    await office.leader.cluster.remove_member("lost")
    receipt = (await office.step())["receipt"]["receipt"]
    assert ([each["id"] for each in receipt["voters"]], receipt["removed"]) == (["back", "n1"], ["lost"])


async def test_after_a_restore_the_disks_are_scrubbed_again(office):
    await office.erase(ANN, now=True)
    await office.confirm("n1")
    await office.do(PauseAfterRestore())
    assert waits(await office.step()) == {"voters": ["n1"]}
    await office.confirm("n1")
    assert (await office.step())["receipt"]["receipt"]["restored"]


async def test_live_executions_are_waited_for_seven_days(office):
    rows = ends, lasts, _ = await office.start(ANN), await office.start(ANN), office.ended(ANN)
    assert waits(await office.erase(ANN)) == {"executions": []}
    await office.do(c.EraseKeyRows(TENANT, 1, [ends]))
    assert office.opens(*rows) == [True, True, False]
    await office.end(ends)
    office.wait(7 * DAY - 100)
    await office.step()
    assert office.opens(*rows) == [False, True, False]
    office.wait(100)
    erasure = await office.step()
    assert (erasure["status"], erasure["terminated"], erasure["erased"]["executions"]) == ("scrubbing", 1, 3)
    assert (await office.leader.executions.find(lasts.hex())).error.code == "erased"


async def test_a_repeated_request_is_the_same_erasure_and_concurrent_subjects_get_their_own(office):
    live = await office.start(ANN)
    assert await asyncio.gather(office.ask(ANN), office.ask(BOB), office.ask(CEM)) == [1, 2, 3]
    assert (await office.erase(ANN, now=True, key="k"))["id"] == "er-1"
    assert office.opens(live) == [False]
    applied = office.leader.replica.applied_index
    assert await office.ask(ANN, key="k") == 1
    assert office.leader.replica.applied_index == applied, "the digest must not get into the log again"
    assert await office.ask(ANN) == 4


async def test_a_batch_and_its_fork_are_erased_only_with_shared_and_other_items_remain(office):
    batch, of_ann, of_bob = office.batch(ANN, BOB)
    rows = batch, office.ended(b"", follows=batch), of_ann, of_bob
    assert waits(await office.erase(ANN)) == {"shared": []}
    assert all(office.opens(*rows))
    erased = (await office.erase(ANN, shared=True))["erased"]
    assert (erased["executions"], erased["items"], erased["shared"]) == (2, 1, 2)
    assert office.opens(*rows) == [False, False, False, True]
    assert (await office.erase(BOB))["erased"]["classes"] == ["payment", "personal"]
    assert office.opens(of_bob) == [False]


async def test_an_erasure_resumes_where_a_leader_stopped_and_counts_each_row_once(office, monkeypatch):
    parents = [office.ended(b"") for _ in range(ROWS_PER_BATCH + 1)]
    children = [office.ended(ANN, feeds=(each,)) for each in parents]
    await office.ask(ANN)

    async def only_one(command, **more):
        await office.do(command, **more)
        raise NotLeader("another leads")

    with monkeypatch.context() as patched:
        patched.setattr(office.leader.commands, "propose", only_one)
        with pytest.raises(NotLeader):
            await office.step()
    assert sum(office.opens(*parents)) == sum(office.opens(*children)) == 1
    for early in c.ForgetSubject(TENANT, 1, OPEN), c.WithdrawErasure(TENANT, 1):
        with pytest.raises(Conflict):
            await office.do(early)
    await office.do(c.EraseKeyRows(TENANT, 1, children[:5]))
    assert (await office.step())["erased"]["executions"] == 2 * len(parents)
    assert not any(office.opens(*parents, *children))


async def test_open_and_finished_erasures_are_limited_and_numbers_are_not_reused(office):
    await office.do(core.Configure(Limits(data=DataLimits(erasures_open_max=1, erasures_kept=1))))
    for number in 1, 2, 3:
        assert await office.ask(ANN) == number
        with pytest.raises(Conflict, match="erasures_open_max"):
            await office.ask(BOB)
        await office.do(c.WithdrawErasure(TENANT, number))
        await office.step(number)
    assert ERASURES.of(office.state).numbers(TENANT) == [2, 3]


async def test_a_receipt_verifies_if_reformatted_but_not_if_modified_or_with_another_ca(
    office, founder, tmp_path_factory
):
    await office.erase(ANN, now=True)
    await office.confirm("n1")
    text = json.dumps((await office.step())["receipt"], indent=2, sort_keys=True).encode()
    ours = read_authorities(founder.ca_cert)
    theirs = read_authorities(bootstrap_cluster(tmp_path_factory.mktemp("other"), node_id="n1").ca_cert)
    assert verify_receipt(text, ours).receipt["id"] == "er-1"
    changed = text.replace(b"er-1", b"er-2"), text.replace(b'"id": "er-1"', b'"id": "er-2", "id": "er-1"')
    for document, trusted in *[(each, ours) for each in changed], (text, theirs), (b"[\xff", ours):
        with pytest.raises(SignedHeadInvalid):
            verify_receipt(document, trusted)


@pytest.mark.parametrize(
    ("subject", "text", "expected"),
    [
        ("Ann <ann@example.org>", "mail of ANN@example.org.", True),
        ("0171 555", "call 01 71555", True),
        ("Jörg Maier", "for JO\u0308RG  maier", True),
        ("17", "court, 2017/881", False),
        ("ann", "annual request", False),
    ],
)
def test_a_subject_is_found_in_a_reason_however_it_is_written(subject, text, expected):
    assert mentions_subject(subject, text) == expected


async def test_the_receipt_names_a_voter_that_came_and_was_removed_before_the_scrub(office):
    office.ended(ANN)
    await office.erase(ANN)
    await office.join("brief")
    await office.step()
    await office.leader.cluster.remove_member("brief")
    office.wait(DAY)
    await office.step()
    await office.confirm("n1")
    assert (await office.step())["receipt"]["receipt"]["removed"] == ["brief"]


async def test_repeating_a_request_with_now_scrubs_erased_data_and_reports_no_stale_obstacle(office):
    office.ended(ANN)
    await office.hold("case", execution=office.ended(ANN).hex())
    await office.erase(ANN)
    await office.ask(ANN, now=True)
    assert (await q.GetErasure(TENANT, 1).execute(office.leader))["status"] == "erasing"
    assert waits(await office.step()) == {"holds": ["case"]}
    assert SCRUBS.of(office.state).last.number == 1


async def test_a_failed_scrub_is_reported_and_retried_with_backoff(office, monkeypatch):
    async def refuse():
        raise StorageFull("free some space")

    await office.erase(ANN, now=True)
    eraser = eraser_of(office)
    monkeypatch.setattr(eraser._scrubber, "scrub", refuse)
    for pause_s in 3, 6, 12:
        with pytest.raises(StorageFull):
            await eraser._due_jobs()["scrub"]()
        office.wait(pause_s - 2)
        assert "scrub" not in eraser._due_jobs()
        office.wait(2)
    [wait] = (await office.step())["waits_for"]
    assert (wait["kind"], wait["text"]) == ("disk", transcribed("n1"))


async def test_a_learner_is_not_mistaken_for_a_node_without_keys(office):
    for node in "learner", "standby":
        await office.join(node)
        members = office.state.membership.members
        members[node] = replace(members[node], up=True)
    await office.ask(ANN, now=True)
    await office.erasing.step()
    await office.confirm("n1")
    await eraser_of(office)._confirm_keyless_standbys()
    assert sorted(SCRUBS.of(office.state).last.confirmed) == ["n1", "standby"]


def eraser_of(office):
    """Return an `Eraser` for the leader. Every peer that it calls reports that it has no keys."""
    node = SimpleNamespace(
        node_id="n1",
        coordinator=office.leader,
        background={},
        calls=SimpleNamespace(serve=lambda *_: None, call=lambda *_, **__: asyncio.sleep(0, b"no")),
        payloads=SimpleNamespace(scrub=lambda: asyncio.sleep(0)),
        call_leader=lambda question: question.execute(office.leader),
        voters=lambda: frozenset({"n1"}),
        learners=lambda: frozenset({"learner"}),
    )
    return ErasureService(node)
