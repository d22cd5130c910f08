"""Tests that the table of messages allowed for each node role is complete, and is enforced over real TLS."""

from __future__ import annotations

import logging

import pytest

from node.errors import RequestInvalid
from node.identity.node_roles import MAY_SEND, NodeRole, may_send
from node.peers import PeerRpc, TrafficClass
from node.worker import task_protocol
from node.worker.task_protocol import TaskPort
from raft import messages as raft
from tests.transcripts import transcribed
from tests.unit.peers.rig import End, mesh
from tests.waiting import until

VOTERS_ONLY = {
    "link.raft",
    "task.Lead",
    "task.Welcome",
    "task.Refusal",
    "task.Misplaced",
    "task.Tasks",
    "task.CancelAttempts",
    "task.GiveBack",
    "task.GiveUp",
    "task.OutcomesTaken",
    "task.HeartbeatTaken",
    "task.HeartbeatTakenFar",
    "call.join.ca_key",
    "call.analytics.days",
    "call.analytics.parts",
    "call.analytics.file",
    "call.analytics.offered",
    "call.history.page",
    "call.logs.copy",
    "call.logs.receive",
    "call.logs.restore",
    "call.analytics.upload",
    "call.analytics.receive",
    "call.analytics.pull",
    "call.audit.receive",
    "call.payloads.spread",
    "call.logs.page",
    "call.logs.read",
    "call.streams.copy",
    "call.names.keep",
    "call.names.give",
    "call.history.record",
    "call.history.changes",
    "call.audit.piece",
    "call.erasure.has_keys",
    "call.packages.follow",
    "call.packages.machine",
    "call.packages.machines",
    "call.connections.test_here",
    "call.node.facts",
    "call.node.health",
    "call.vault.has_masters",
    "call.node.distances",
    "call.triggers.hold",
    "call.triggers.peek",
    "call.admin.create_token",
    "call.admin.replace_trust",
    "call.admin.backup",
    "call.access.create",
    "call.partitions.balance",
    "call.partitions.erased_tenants",
    "call.partitions.move_commit",
    "call.partitions.shared",
    "call.partitions.shared_rows",
}


@pytest.mark.parametrize("role", ["voter", "worker"])
def test_every_kind_of_message_has_a_rule_for_every_role(role: NodeRole) -> None:
    """Messages are denied by default, so each new one needs an entry in the table."""
    kinds = {f"link.{cls}" for cls in TrafficClass}
    kinds |= {f"task.{kind.__name__}" for kind in task_protocol.TaskMessage.__args__}  # type: ignore[attr-defined]
    # tests/process/single_node/test_peer.py checks that these are complete
    kinds |= {what for what in MAY_SEND if what.startswith("call.")}
    assert kinds == MAY_SEND.keys()
    for what in kinds:
        assert may_send(role, what) == (role == "voter" or what not in VOTERS_ONLY), what
    assert not may_send(role, "call.of.tomorrow")
    assert not may_send(role, "link.tomorrow")


async def test_a_worker_never_gets_a_raft_connection() -> None:
    """All Raft messages use a Raft connection, so this covers every one of them."""
    assert raft.Message
    voter, worker = (
        End(mesh("a", tls=True), TrafficClass.RAFT),
        End(mesh("w", tls=True, role="worker"), TrafficClass.RAFT),
    )
    try:
        voter.address = f"127.0.0.1:{await voter.mesh.listen('127.0.0.1', 0)}"
        worker.address = f"127.0.0.1:{await worker.mesh.listen('127.0.0.1', 0)}"
        worker.mesh.set_address("a", voter.address)
        worker.mesh.want("a", TrafficClass.RAFT)
        await until(lambda: voter.mesh.stats().hellos_refused >= 2)
        assert worker.status("a").last_error == transcribed("raft")
        voter.mesh.set_address("w", worker.address)  # a voter does not open one to a worker either
        voter.mesh.want("w", TrafficClass.RAFT)
        await until(lambda: voter.status("w").last_error)
        assert voter.status("w").last_error == transcribed("worker", "raft")
        assert voter.heard == worker.heard == []
    finally:
        await worker.mesh.close()
        await voter.mesh.close()


async def test_a_worker_cannot_call_voter_only_or_unlisted_methods(
    caplog: pytest.LogCaptureFixture,
) -> None:
    voter, worker = mesh("a", tls=True), mesh("w", tls=True, role="worker")
    serving, caller_rpc = PeerRpc(voter), PeerRpc(worker)
    received: list[str] = []

    async def answer(caller: str, payload: bytes) -> bytes:
        received.append(caller)
        return b"here"

    for method in ("join.ca_key", "plan", "of.tomorrow"):
        serving.serve(method, answer)
    (warning,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert warning.__dict__["method"] == "of.tomorrow"
    try:
        worker.set_address("a", f"127.0.0.1:{await voter.listen('127.0.0.1', 0)}")
        for method in ("join.ca_key", "of.tomorrow"):
            with pytest.raises(RequestInvalid, check=transcribed(method, "worker")) as refused:
                await caller_rpc.call("a", method, b"", timeout_s=5)
            assert refused.value.detail_code == "role_forbidden"
        assert received == []
        assert await caller_rpc.call("a", "plan", b"", timeout_s=5) == b"here"
    finally:
        await caller_rpc.close()
        await serving.close()
        await worker.close()
        await voter.close()


class TaskWire:
    """A fake task transport whose only peer has the given role."""

    def __init__(self, role: NodeRole) -> None:
        self.role = role

    def handle(self, *, on_frames, on_up, on_down) -> None:  # type: ignore[no-untyped-def]
        self.on_frames = on_frames

    def role_of(self, peer: str) -> NodeRole:
        return self.role


class Heard:
    def __init__(self) -> None:
        self.messages: list[task_protocol.TaskMessage] = []

    def on_message(self, peer: str, message: task_protocol.TaskMessage) -> None:
        self.messages.append(message)


@pytest.mark.parametrize(("role", "heard"), [("voter", 1), ("worker", 0)])
def test_only_a_voter_may_call_itself_a_leader(role: NodeRole, heard: int) -> None:
    wire, agent = TaskWire(role), Heard()
    port = TaskPort("n1", wire)  # type: ignore[arg-type]
    port.serve_agent(agent)  # type: ignore[arg-type]
    wire.on_frames("w", [task_protocol.encode(task_protocol.Lead(10**9, "w", 0.0))])
    assert (len(agent.messages), port.forbidden_total) == (heard, 1 - heard)
