"""A small cluster in memory with the face of node.cluster.admin.ClusterAdmin, for tests of the API and the command.

Three voters and a worker; the rules are those that an operator meets (unique prefixes, what may be removed when). Set
`fail_with` to have every call refuse.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from typing import Literal

import msgspec

from node.cluster.admin import ClusterView, MemberView, TokenView
from node.errors import Conflict, NotFound, RequestInvalid, ThaiyyalError

NOW = 1_800_000_000.0


def member(node_id: str, **fields: object) -> MemberView:
    """A live voter unless `fields` say otherwise."""
    number = int(node_id[1:2]) if node_id[1:2].isdigit() else 9
    usual: dict[str, object] = {
        "id": node_id,
        "address": f"host{number}:7411",
        "api_address": f"127.0.0.1:{7400 + number}",
        "role": "voter",
        "vote": "voter",
        "status": "up",
        "gossip": "alive",
        "draining": False,
        "drained": False,
        "version": "0.1.0",
        "slots": 2,
        "running": 1,
        "queues": None,
        "labels": {},
        "joined_at": NOW,
    }
    return MemberView(**{**usual, **fields})  # type: ignore[arg-type]


class MemoryCluster:
    """Owned by one test; `seen_from(node)` is what one node's API is given."""

    def __init__(self) -> None:
        self.nodes: dict[str, MemberView] = {
            "n1": member("n1", vote="leader", lag_entries=0),
            "n2": member("n2", lag_entries=3, rtt_ms=0.412),
            "n3": member("n3", lag_entries=0, rtt_ms=1.5),
            "w4aa": member(
                "w4aa", role="worker", vote="none", queues=["gpu"], labels={"zone": "b"}, rtt_ms=0.7
            ),
        }
        self.made: dict[str, TokenView] = {}
        self.removed: list[tuple[str, bool]] = []
        self.left: list[str] = []
        self.revoked: list[str] = []
        self.replaced: list[tuple[str, bool]] = []
        self.trust = ""
        self.calls: list[str] = []
        self.next = ""
        self.without_next_step = 0
        self.backup_parts: list[bytes | ThaiyyalError] = [b"head", b"", b"body" * 1000, b"tail"]
        self.backups_closed = 0
        self.fail_with: ThaiyyalError | None = None

    def seen_from(self, node_id: str) -> SeenFrom:
        return SeenFrom(self, node_id)

    def change(self, node_id: str, **fields: object) -> MemberView:
        """Put other facts about a node."""
        self.nodes[node_id] = msgspec.structs.replace(self.nodes[node_id], **fields)
        return self.nodes[node_id]

    @property
    def leader_id(self) -> str | None:
        return next((node.id for node in self.nodes.values() if node.vote == "leader"), None)

    def find(self, name: str) -> MemberView:
        found = [
            node
            for node in self.nodes.values()
            if name in (node.id, node.address) or node.id.startswith(name)
        ]
        if not found:
            raise NotFound(f"no node is called {name!r}")
        if len(found) > 1:
            raise RequestInvalid(f"{name!r} could be {' or '.join(node.id for node in found)}")
        return found[0]


class SeenFrom:
    """The cluster as one of its nodes' API sees it."""

    def __init__(self, cluster: MemoryCluster, node_id: str) -> None:
        self._cluster = cluster
        self._node_id = node_id

    def _check(self, call: str) -> None:
        self._cluster.calls.append(call)
        if self._cluster.fail_with is not None:
            raise self._cluster.fail_with

    async def view(self) -> ClusterView:
        self._check("view")
        nodes = list(self._cluster.nodes.values())
        voters = [node for node in nodes if node.vote in ("leader", "voter")]
        live = [node for node in voters if node.status == "up"]
        return ClusterView(
            cluster_id="c1",
            leader_id=self._cluster.leader_id,
            term=7,
            voters=len(voters),
            voters_live=len(live),
            voters_wanted=3,
            losses_survived=len(live) - (len(voters) // 2 + 1),
            members=len(nodes),
            members_up=sum(node.status == "up" for node in nodes),
            commit_index=120,
            applied_index=120,
            executions_live=5,
            executions_without_next_step=self._cluster.without_next_step,
            tasks_queued=2,
            tasks_running=4,
            slots=8,
            next=self._cluster.next,
            trust=self._cluster.trust,
        )

    async def regions(self) -> None:
        return None

    async def members(self) -> list[MemberView]:
        self._check("members")
        return list(self._cluster.nodes.values())

    async def create_token(
        self, *, role: Literal["voter", "worker", "any"], ttl_s: float, uses: int, note: str
    ) -> TokenView:
        self._check("create_token")
        text = f"tnj1-fingerprint-secret{len(self._cluster.made)}"
        token = TokenView(
            id=hashlib.sha256(text.encode()).hexdigest()[:12],
            role=role,
            created_at=NOW + len(self._cluster.made),
            expires_at=NOW + ttl_s,
            uses_left=uses,
            note=note,
            text=text,
        )
        self._cluster.made[token.id] = msgspec.structs.replace(token, text=None)
        return token

    async def revoke(self, node: str) -> None:
        self._check("revoke")
        found = self._cluster.find(node)
        del self._cluster.nodes[found.id]
        self._cluster.revoked.append(found.id)

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool) -> str:
        self._check("replace_trust")
        self._cluster.replaced.append((what, finish))
        return self._cluster.trust

    async def tokens(self) -> list[TokenView]:
        self._check("tokens")
        return list(self._cluster.made.values())

    async def revoke_token(self, token_id: str) -> None:
        self._check("revoke_token")
        if self._cluster.made.pop(token_id, None) is None:
            raise NotFound(f"no token has the id {token_id!r}")

    async def drain(self, node: str, *, on: bool, within_s: float | None = None) -> MemberView:
        self._check("drain")
        found = self._cluster.find(node)
        gone_by = None if within_s is None else NOW + within_s
        return self._cluster.change(found.id, draining=on, drained=on and not found.running, gone_by=gone_by)

    async def pause(self, node: str, *, on: bool, by: str, reason: str) -> MemberView:
        self._check("pause")
        found = self._cluster.find(node)
        since = NOW if on else None
        return self._cluster.change(
            found.id,
            paused=on,
            paused_by=by if on else "",
            paused_since=since,
            paused_reason=reason if on else "",
        )

    async def leave(self) -> None:
        self._check("leave")
        self._cluster.left.append(self._node_id)
        self._cluster.nodes.pop(self._node_id, None)

    async def transfer_leadership(self, to: str | None) -> str:
        self._check("transfer_leadership")
        voters = [node for node in self._cluster.nodes.values() if node.vote == "voter"]
        chosen = self._cluster.find(to) if to is not None else voters[0]
        if chosen.vote not in ("voter", "leader"):
            raise Conflict(f"{chosen.id} does not vote")
        leader = self._cluster.leader_id
        if leader is not None:
            self._cluster.change(leader, vote="voter")
        self._cluster.change(chosen.id, vote="leader")
        return chosen.id

    async def remove(self, node: str, *, force: bool) -> None:
        self._check("remove")
        found = self._cluster.find(node)
        if found.status == "up" and not found.drained and not force:
            raise Conflict(f"{found.id} is up and not drained")
        self._cluster.removed.append((found.id, force))
        del self._cluster.nodes[found.id]

    async def backup(self, *, with_keys: bool = False, with_audit: bool = False) -> AsyncIterator[bytes]:
        self._check("backup")
        try:
            for part in self._cluster.backup_parts:
                if isinstance(part, ThaiyyalError):
                    raise part
                yield part
        finally:
            self._cluster.backups_closed += 1
