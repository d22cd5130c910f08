"""Tests cluster administration requests: which node executes them, and when they are rejected or retried."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable

import msgspec
import pytest

from node.cluster.control import resolve_member
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership import facts
from node.cluster.membership.facts import NodeFacts, NodeFactsRegistry
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import Conflict, NotFound, NotLeader, OutcomeUnknown, RequestInvalid, Unavailable
from tests.support.rigs.cluster_rig import MemoryCalls, Rig, View, member
from tests.transcripts import transcribed
from tests.waiting import until

# ---- Node name resolution


def test_a_node_is_resolved_by_id_address_host_or_id_prefix() -> None:
    members = [member("abc1"), member("abd2"), member("ab")]
    for name in ("abc1", "abc", "abc1.test:7411", "abc1.test:7410", "abc1.test"):
        assert resolve_member(members, name).id == "abc1"
    assert resolve_member(members, "ab").id == "ab"  # an exact ID wins over a prefix
    with pytest.raises(RequestInvalid, match="abc1, abd2"):
        resolve_member([member("abc1"), member("abd2")], "ab")
    for name in ("", "x", "abc12"):
        with pytest.raises(NotFound):
            resolve_member(members, name)


# ---- A single voter


async def test_the_only_node_cannot_drain_leave_or_be_removed(rig: Rig) -> None:
    node = await rig.found("n1")
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.drain("n1", on=True)
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.leave()
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.remove("n1", force=False)
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.remove("n1", force=True)
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.transfer_leadership(None)
    assert await node.control.transfer_leadership("n1") == "n1"
    assert await node.control.membership.step_down(0.5) is False
    assert not node.coordinator.cluster.members()[0].draining


async def test_the_last_voter_does_not_drain_though_others_run_tasks(rig: Rig) -> None:
    node = await rig.found("n1")
    await rig.join("w1", role="worker")
    for ask in (lambda: node.control.drain("n1", on=True), node.control.leave):
        with pytest.raises(Conflict, check=transcribed()):
            await ask()  # type: ignore[operator]


async def test_the_last_node_with_slots_does_not_drain(rig: Rig) -> None:
    node = await rig.found("n1")
    await rig.join("n2", slots=0)
    with pytest.raises(Conflict, check=transcribed()):
        await node.control.drain("n1", on=True)


async def test_even_the_last_node_can_be_paused(rig: Rig) -> None:
    node = await rig.found("n1")
    view = await node.control.pause("n1", on=True, by="ann", reason="look")
    assert (view.paused, view.paused_by, view.paused_reason) == (True, "ann", "look")
    assert view.paused_since is not None
    view = await node.control.pause("n1", on=False, by="", reason="")
    assert (view.paused, view.paused_since, view.draining) == (False, None, False)


async def test_a_view_shows_members_votes_and_what_is_next(rig: Rig) -> None:
    node = await rig.found("n1")
    await rig.join("w1", role="worker", slots=4)
    rig.tasks.counts["w1"] = 3
    rig.tasks.deaf.add("w1")
    view = await node.control.view()
    assert (view.leader_id, view.voters, view.members, view.members_up) == ("n1", 1, 2, 2)
    found = {m.id: m for m in await node.control.members()}
    assert (found["n1"].vote, found["n1"].status) == ("leader", "up")
    assert (found["w1"].vote, found["w1"].running, found["w1"].slots) == ("none", 3, 4)
    assert found["w1"].status == "deaf"
    assert found["w1"].detail == transcribed()


async def test_a_worker_is_drained_when_nothing_runs_there(rig: Rig) -> None:
    node = await rig.found("n1")
    await rig.join("w1", role="worker")
    rig.tasks.counts["w1"] = 1
    assert not (await node.control.drain("w1", on=True)).drained
    rig.tasks.counts["w1"] = 0
    [found] = [m for m in await node.control.members() if m.id == "w1"]
    assert found.drained
    assert not (await node.control.drain("w1", on=False)).draining


async def test_a_living_member_is_removed_by_force_or_when_drained(rig: Rig) -> None:
    node = await rig.found("n1")
    await rig.join("w1", role="worker")
    with pytest.raises(Conflict, check=transcribed("w1 --wait")):
        await node.control.remove("w1", force=False)
    await node.control.drain("w1", on=True)
    await node.control.remove("w1", force=False)
    assert rig.tasks.expelled == ["w1"]
    assert [m.id for m in node.coordinator.cluster.members()] == ["n1"]
    with pytest.raises(NotFound):
        await node.control.remove("w1", force=True)


async def test_a_worker_removes_nobody_but_itself(rig: Rig) -> None:
    node = await rig.found("n1")
    for name in ("w1", "w2"):
        await rig.join(name, role="worker")
    worker = MemoryCalls(rig.links, "w1")
    for other in ("n1", "w2"):
        request = msgspec.msgpack.encode({"node": other, "force": True, "revoke": True})
        with pytest.raises(RequestInvalid, check=transcribed("w1")):
            await worker.call("n1", "admin.remove", request, timeout_s=1.0)
    request = msgspec.msgpack.encode({"node": "w1", "force": True})
    await worker.call("n1", "admin.remove", request, timeout_s=1.0)
    assert [member.id for member in node.coordinator.cluster.members()] == ["n1", "w2"]


async def test_tokens_are_made_shown_without_their_text_and_revoked(rig: Rig) -> None:
    node = await rig.found("n1")
    made = await node.control.create_token(role="worker", ttl_s=60, uses=2, note="for the lab")
    assert made.text is not None
    assert made.text.startswith("text-")
    [shown] = await node.control.tokens()
    assert (shown.id, shown.text, shown.note, shown.uses_left) == (made.id, None, "for the lab", 2)
    await node.control.revoke_token(made.id)
    assert await node.control.tokens() == []
    with pytest.raises(NotFound, check=transcribed()):
        await node.control.revoke_token(made.id)


async def test_a_backup_comes_from_the_leader(three: Rig) -> None:
    leader = await three.leader()
    contacted = next(node for node in three.nodes.values() if node is not leader)
    assert (
        b"".join([chunk async for chunk in contacted.control.backup()]) == f"backup of {leader.name}".encode()
    )


# ---- three voters


async def test_any_node_can_request_a_leadership_transfer(three: Rig) -> None:
    leader = await three.leader()
    target, contacted = [node for node in three.nodes.values() if node is not leader]
    assert await contacted.control.transfer_leadership(target.name[:2]) == target.name
    assert (await three.leader()) is target
    assert await contacted.control.transfer_leadership(None) != target.name


async def test_leadership_is_not_transferred_to_an_ineligible_node(three: Rig) -> None:
    leader = await three.leader()
    follower = next(name for name in three.nodes if name != leader.name)
    await three.join("n4")
    with pytest.raises(Conflict, check=transcribed()):
        await leader.control.transfer_leadership("n4")
    await leader.coordinator.cluster.drain_member(follower)
    with pytest.raises(Conflict, check=transcribed()):
        await leader.control.transfer_leadership(follower)


async def test_a_removal_that_would_stop_the_cluster_is_refused_and_says_why(three: Rig) -> None:
    leader = await three.leader()
    alive, dead = [name for name in three.nodes if name != leader.name]
    await three.nodes[dead].stop()
    with pytest.raises(Conflict, check=transcribed()):
        await leader.control.remove(alive, force=False)
    with pytest.raises(Conflict, check=transcribed("2")):
        await leader.control.remove(alive, force=True)
    await leader.control.remove(dead, force=False, has_consent=True)
    assert dead not in three.voters()


async def test_a_leader_removed_by_force_hands_over_and_the_next_one_removes_it(three: Rig) -> None:
    leader = await three.leader()
    contacted = next(node for node in three.nodes.values() if node is not leader)
    await contacted.control.remove(leader.name, force=True, has_consent=True)
    assert (await three.leader()) is not leader
    assert leader.name not in three.voters()
    assert leader.name not in [m.id for m in (await three.leader()).coordinator.cluster.members()]


async def test_without_a_majority_a_voter_says_how_many_are_needed(three: Rig) -> None:
    names = list(three.nodes)
    left = three.nodes[names[0]]
    for name in names[1:]:
        await three.nodes[name].stop()
    await until(lambda: not left.leads)
    view = await left.control.view()
    assert (view.leader_id, view.voters, view.voters_live) == (None, 3, 1)
    assert view.next == transcribed(left.name, 1, 3, 2)
    assert f"({', '.join(sorted(names[1:]))})" in view.next
    assert (view.losses_survived, view.members_up, view.tasks_queued) == (-1, 1, None)
    seen = {m.id: m for m in await left.control.members()}
    assert {m.id: m.status for m in seen.values()} == {names[0]: "up", names[1]: "down", names[2]: "down"}
    assert all(m.running is None and m.vote == "voter" for m in seen.values())


async def test_without_a_leader_a_disconnected_member_is_not_up_even_before_gossip_notices(
    three: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    left, killed, strange = three.nodes.values()
    for node in (killed, strange):
        await node.stop()
    await until(lambda: not left.leads)
    states = {killed.name: "alive", strange.name: "unknown"}
    monkeypatch.setattr(View, "state_of", lambda self, node_id: states[node_id])
    assert {m.id: m.status for m in await left.control.members()} == {
        left.name: "up",
        killed.name: "deaf",
        strange.name: "unknown",
    }
    assert (await left.control.view()).voters_live == 1


async def test_undoing_the_drain_cancels_a_leave(three: Rig) -> None:
    leader = await three.leader()
    leaver = next(node for node in three.nodes.values() if node is not leader)
    three.tasks.counts[leaver.name] = 1  # so that it is not drained
    await leaver.control.leave(has_consent=True)
    await until(lambda: leaver.name not in three.voters())
    await leader.control.drain(leaver.name, on=False)
    three.tasks.counts.clear()
    await until(lambda: leaver.name in three.voters())
    assert not leaver.left


async def test_a_node_rejected_as_removed_has_left_even_if_the_response_was_lost(
    three: Rig,
) -> None:
    leader = await three.leader()
    leaver = next(node for node in three.nodes.values() if node is not leader)
    three.tasks.counts[leaver.name] = 1  # so that it never hears that it is drained
    await leaver.control.leave(has_consent=True)
    leaver.watch.set(None, leaver.watch.term + 1)
    three.links.refused.add((leader.name, leaver.name))
    await until(lambda: leaver.left)


# ---- Node facts


async def test_node_facts_expire_after_five_seconds() -> None:
    now = 100.0
    book = NodeFactsRegistry(lambda: now)
    await book.handle_report(
        "n2", facts.encode(NodeFacts(version="2", history_complete=True, applied_index=7))
    )
    reported = book.get("n2")
    assert reported is not None
    assert (reported.history_complete, reported.applied_index) == (True, 7)
    now = 105.0
    assert book.get("n2") is not None
    now = 105.1
    assert book.get("n2") is None
    with pytest.raises(RequestInvalid):
        await book.handle_report("n2", b"\xc1")


async def test_facts_of_a_newer_version_are_understood() -> None:
    book = NodeFactsRegistry(lambda: 0.0)
    await book.handle_report("n2", msgspec.msgpack.encode({"history_complete": True, "moon": "full"}))
    reported = book.get("n2")
    assert reported is not None
    assert reported.history_complete


# ---- Calls to the leader


class Scripted:
    """A `CallFace` that returns or raises the given responses in order."""

    def __init__(self, *answers: bytes | Exception) -> None:
        self.answers = list(answers)
        self.asked: list[str] = []

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        self.asked.append(peer)
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        raise AssertionError("an asker serves nothing")


def asker(calls: Scripted, leader: str | None = "n1") -> LeaderClient:
    watch = LeaderWatch()
    watch.set(leader, 1)
    ticks = iter(range(10_000))
    return LeaderClient(calls, watch, clock=lambda: next(ticks) * 0.01, rng=random.Random(1))


async def test_a_definite_failure_is_retried_at_the_hinted_leader() -> None:
    calls = Scripted(NotLeader("no", leader_id="n2"), Unavailable("no link"), b"done")
    assert await asker(calls).call("m", b"", patience_s=5, repeatable=False) == b"done"
    assert calls.asked == ["n1", "n2", "n1"]


async def test_an_unknown_outcome_is_retried_only_for_a_repeatable_call() -> None:
    calls = Scripted(OutcomeUnknown("?"))
    with pytest.raises(OutcomeUnknown):
        await asker(calls).call("m", b"", patience_s=5, repeatable=False)
    noted: list[bool] = []
    calls = Scripted(OutcomeUnknown("?"), b"done")
    answer = await asker(calls).call(
        "m", b"", patience_s=5, repeatable=True, once_unknown=lambda: noted.append(True)
    )
    assert (answer, noted) == (b"done", [True])


async def test_a_call_to_a_silent_leader_is_abandoned_when_the_leader_changes() -> None:
    class Silent(Scripted):
        async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
            if peer == "n1":
                self.asked.append(peer)
                await asyncio.sleep(3600)
            return await super().call(peer, method, payload, timeout_s=timeout_s)

    calls, watch = Silent(b"done"), LeaderWatch()
    watch.set("n1", 1)
    asking = LeaderClient(calls, watch, clock=asyncio.get_running_loop().time, rng=random.Random(1))
    request = asyncio.create_task(asking.call("m", b"", patience_s=30, repeatable=True))
    await asyncio.sleep(0)
    watch.set(None, 2)
    watch.set("n2", 2)
    assert await asyncio.wait_for(request, 5) == b"done"
    assert calls.asked == ["n1", "n2"]


async def test_a_rejection_is_not_retried() -> None:
    calls = Scripted(Conflict("no"))
    with pytest.raises(Conflict):
        await asker(calls).call("m", b"", patience_s=5, repeatable=True)


async def test_the_last_error_is_raised_at_the_deadline() -> None:
    calls = Scripted(*[NotLeader("still not")] * 1000)
    with pytest.raises(NotLeader, match="still not"):
        await asker(calls).call("m", b"", patience_s=0.5, repeatable=True)
    with pytest.raises(Unavailable, check=transcribed()):
        await asker(Scripted(), leader=None).call("m", b"", patience_s=0.05, repeatable=True)
