"""What a node may say to another one, by the role in its certificate. One table; what is not in it is refused.

    link.<class>     who may have a link of this class (every raft message comes by a raft link)
    task.<message>   who may send this message on a task link (node/worker/session.py)
    call.<method>    who may ask this of another node (node/links/calls.py); a whole family as `call.engine.*`

A worker holds no copy of the state: it may not vote, lead, read the log or the history, or be given the CA's key. It
serves the API like any node, so it may pass on what its clients ask. Without TLS (`--insecure`, loopback only) nobody's
role is known, and nothing is checked.
"""

from __future__ import annotations

from typing import Final, Literal

from node.errors import RequestInvalid

NodeRole = Literal["voter", "worker"]

_ANY: Final[frozenset[NodeRole]] = frozenset({"voter", "worker"})
_VOTER: Final[frozenset[NodeRole]] = frozenset({"voter"})

MAY_SEND: Final[dict[str, frozenset[NodeRole]]] = {
    "link.raft": _VOTER,
    "link.task": _ANY,
    "link.api": _ANY,
    # of a leader
    "task.Lead": _VOTER,
    "task.Welcome": _VOTER,
    "task.Refusal": _VOTER,
    "task.Misplaced": _VOTER,
    "task.Tasks": _VOTER,
    "task.CancelAttempts": _VOTER,
    "task.GiveBack": _VOTER,
    "task.GiveUp": _VOTER,
    "task.OutcomesTaken": _VOTER,
    "task.HeartbeatTaken": _VOTER,
    "task.HeartbeatTakenFar": _VOTER,
    "call.triggers.hold": _VOTER,
    "call.triggers.peek": _VOTER,
    # of whoever runs tasks
    "task.Report": _ANY,
    "task.Outcomes": _ANY,
    "task.Heartbeat": _ANY,
    "task.TaskHeartbeats": _ANY,
    # between copies of the state
    "call.join.ca_key": _VOTER,
    "call.history.page": _VOTER,
    "call.history.record": _VOTER,
    "call.history.changes": _VOTER,
    "call.audit.piece": _VOTER,
    "call.erasure.has_keys": _VOTER,
    "call.node.facts": _VOTER,
    "call.vault.has_masters": _VOTER,
    "call.logs.copy": _VOTER,
    "call.logs.read": _VOTER,
    "call.logs.page": _VOTER,
    "call.analytics.days": _VOTER,
    "call.analytics.parts": _VOTER,
    "call.analytics.file": _VOTER,
    "call.analytics.offered": _VOTER,
    "call.names.keep": _VOTER,
    "call.names.give": _VOTER,
    # about step packages
    "call.packages.follow": _VOTER,
    "call.packages.machine": _VOTER,
    "call.packages.machines": _VOTER,
    # of a node that lets another one join, which any node may be asked to
    "call.join.admit": _ANY,
    "call.join.admit_witness": _ANY,
    "call.join.sign": _ANY,
    # of its own leader, for itself
    "call.trust.follow": _ANY,
    "call.trust.renew": _ANY,
    # how far the other regions are from there
    "call.node.distances": _VOTER,
    # what the API of any node passes on for its clients, whose permission it has checked; each question says itself
    # whether it is for voters only (node/cluster/questions.py)
    "call.engine.*": _ANY,
    "call.admin.*": _ANY,
    "call.analytics.place": _ANY,
    "call.analytics.admit": _ANY,
    "call.analytics.ask": _ANY,
    "call.analytics.standing": _ANY,
    "call.analytics.follow_logs": _ANY,
    # of those what would let somebody else in, or everything out: a worker's word is not enough
    "call.admin.create_token": _VOTER,
    "call.admin.replace_trust": _VOTER,
    "call.admin.backup": _VOTER,
    "call.access.create": _VOTER,  # an admin's token would outlive the worker, and let in a voter
    # for the own runners, and for payloads of clients
    "call.plan": _ANY,
    "call.payloads.pin": _ANY,
    "call.payloads.stored": _ANY,
    "call.payloads.look": _ANY,
    "call.payloads.put": _ANY,
    "call.payloads.get": _ANY,
    "call.payloads.relay": _ANY,
    "call.logs.put": _ANY,
    "call.logs.gather": _ANY,
    "call.logs.gather_covered": _ANY,
    "call.names.sign": _ANY,
    "call.names.published": _ANY,
    "call.connections.tell": _ANY,
    "call.connections.errors": _ANY,
    "call.connections.test": _ANY,
    "call.connections.test_here": _VOTER,
    "call.vault.rows": _ANY,
    "call.vault.tenants": _ANY,
    "call.vault.put": _ANY,
    "call.vault.delete": _ANY,
    "call.access.find": _ANY,
    "call.access.tokens": _ANY,
    "call.access.revoke": _ANY,
    "call.access.used": _ANY,
    "call.access.quotas": _ANY,
    "call.access.set_quota": _ANY,
}


def rule_of(what: str) -> str | None:
    """The row of the table that is about this; None: there is none, and nobody may."""
    family = what.rpartition(".")[0] + ".*"
    return what if what in MAY_SEND else family if family in MAY_SEND else None


def may_send(role: NodeRole | None, what: str) -> bool:
    """Whether a node of this role may. None: without TLS, where whoever reaches the port may speak for any node."""
    rule = rule_of(what)
    return role is None or (rule is not None and role in MAY_SEND[rule])


def role_forbidden_error(node_id: str, what: str, role: NodeRole | None) -> RequestInvalid:
    """What a node is told that asked for what it may not."""
    text = f"node {node_id} does not answer {what[:100]} to a {role}; ask a node that may vote"
    return RequestInvalid(f"{text} (`thaiyyal-node members` shows them)", code="role_forbidden", status=403)
