"""Replicated cluster membership: members, join tokens, removed ids and trust, plus registered HTTP clients.

All methods are deterministic. Only the SHA-256 of a token's secret is stored, so reading the state gives nobody access.
A removed id can never become a member again.

A full table rejects new rows. The exception is the table of removed ids, which drops its oldest; that node is then
rejected because it has no token.

`ClusterMember.up` is what the leader has recorded. Gossip and peer connections detect changes sooner.
"""

from __future__ import annotations

import hashlib
from typing import Final, Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.trust import Trust, trust_after_removal
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, SingleRowTable, Table
from node.schema.feature_levels import LEVEL_0_1
from node.schema.resource_offer import ResourceOffer

Role = Literal["voter", "worker"]
TokenRole = Literal["voter", "worker", "any"]

SITE_REFUSED: Final = "member_site"
"""The code with which a `MemberAdmission` refuses a node's options. The node then stops instead of retrying."""


class MembersLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits on membership. `apply` enforces them, so they are replicated as part of `Limits`."""

    members_max: int = 2_000
    """Maximum nodes in the cluster, including those that are down; further joins are rejected. Stays within what gossip
    can handle."""
    member_bytes_max: int = 16 * 1024
    """Maximum encoded size of one node's addresses, queues and labels. A node that exceeds it is rejected."""
    tokens_max: int = 1_000
    """Maximum valid join tokens, sized for manual use. Further tokens are rejected."""
    token_note_chars_max: int = 500
    """Maximum length of a join token's note, which `cluster tokens list` shows. Longer notes are rejected."""
    removed_max: int = 100_000
    """Maximum IDs of removed nodes that are remembered, about 100 bytes each. The oldest is forgotten."""
    named_clients_max: int = 1_000
    """Maximum registered HTTP clients, which every voter holds in memory. Further registrations are rejected."""
    named_client_name_chars_max: int = 1_000
    """Maximum length of a registered HTTP client's name, matching the API's limit for a `uid`. Longer names are
    rejected."""
    named_clients_bytes_max: int = 8 * 1024 * 1024
    """Maximum total size of registered HTTP clients, which every voter holds in memory. Registrations that would exceed
    it are rejected."""


class PauseInfo(Struct, array_like=True, frozen=True):
    """Records when dispatching was paused, by whom, and why."""

    since: float
    by: str = ""
    reason: str = ""
    claimed_by: str = ""  # an unverified name that the operator gave


class ClusterMember(Struct, array_like=True, frozen=True):
    """One node of the cluster. Times are cluster time.

    `up` means that the node has reported to a leader and has not been lost since.
    """

    id: str
    address: str  # host:port of the cluster port
    api_address: str
    role: Role
    version: str
    slots: int
    queues: list[str] | None  # None: every queue
    labels: dict[str, str]
    joined_at: float = 0.0
    up: bool = False
    draining: bool = False
    key: bytes = b""  # fingerprint of the public key that it was admitted with; b"": the founder
    token: bytes = b""  # hash of the token that let it in
    level: int = LEVEL_0_1  # the highest feature level that it supports
    paused: PauseInfo | None = None  # gets no new work, but remains a member
    offer: ResourceOffer | None = None  # for steps with `resources`
    gone_by: float | None = None  # when the draining node will be shut down
    keeps_vote: bool = False  # while it drains; from feature level 21 on


def token_id(hash: bytes) -> str:
    """Return the public id of a join token, which reveals nothing about the secret."""
    return hash[:8].hex()


class StoredJoinToken(Struct, array_like=True, frozen=True):
    """A join token that admits `uses_left` more nodes until `expires_at` (cluster time)."""

    hash: bytes  # SHA-256 of the secret
    role: TokenRole
    created_at: float
    expires_at: float
    uses_left: int
    note: str = ""

    @property
    def id(self) -> str:
        """The token's public id."""
        return token_id(self.hash)


def secret_hash(secret: bytes) -> bytes:
    """Return the hash under which a token's secret is stored."""
    return hashlib.sha256(secret).digest()


_encode: Final = msgspec.msgpack.Encoder().encode


class MembershipTables:
    """Holds the membership tables. `revision` increases when members or trust change."""

    __slots__ = ("client_bytes", "clients", "members", "removed", "revision", "tokens", "trust")

    def __init__(self) -> None:
        self.members: Rows[str, ClusterMember] = Rows()
        self.tokens: Rows[bytes, StoredJoinToken] = Rows()  # by hash
        self.removed: Rows[str, float] = Rows()  # id -> when
        self.clients: Rows[str, bytes] = Rows()  # named HTTP clients: name -> spec, opaque here
        self.client_bytes = 0
        self.trust = Trust()
        self.revision = 0  # local to this process; not replicated

    # ---- tokens --------------------------------------------------------------------------------------------

    def create_token(self, token: StoredJoinToken, limits: MembersLimits) -> StoredJoinToken:
        """Store a join token, or return the stored one if it exists.

        If the table is full, expired and used-up tokens are removed first.
        """
        known = self.tokens.get(token.hash)
        if known is not None:
            return known
        if len(token.note) > limits.token_note_chars_max:
            text = f"the note has {len(token.note)} characters (limit {limits.token_note_chars_max})"
            raise Refusal("overloaded", text, limit="token_note_chars_max")
        if len(self.tokens) >= limits.tokens_max:
            self._forget_useless_tokens(token.created_at)
        if len(self.tokens) >= limits.tokens_max:
            text = f"{len(self.tokens)} join tokens are valid; revoke some (limit {limits.tokens_max})"
            raise Refusal("overloaded", text, limit="tokens_max")
        self.tokens[token.hash] = token
        return token

    def revoke_token(self, hash: bytes) -> None:
        """Delete a join token. Nodes that joined with it remain members."""
        if hash not in self.tokens:
            raise Refusal("not_found", "no such join token is known")
        del self.tokens[hash]

    def _forget_useless_tokens(self, now: float) -> None:
        for hash in [h for h, t in self.tokens.items() if t.uses_left <= 0 or t.expires_at <= now]:
            del self.tokens[hash]

    # ---- members -------------------------------------------------------------------------------------------

    def admit(
        self, token_hash: bytes, member: ClusterMember, now: float, limits: MembersLimits
    ) -> ClusterMember:
        """Admit a node, consuming one use of the token.

        A repeated request with the same id, key and token consumes none, because the node may have crashed before it
        stored the response.
        """
        self.check_token(token_hash, member, now)
        known = self.members.get(member.id)
        if known is not None:
            again = replace(_merge_report(member, known), role=known.role)
            return self._put_member(known, again, limits)
        token = self.tokens[token_hash]
        joined = replace(
            member, joined_at=now, up=False, draining=False, gone_by=None, paused=None, token=token_hash
        )
        self._put_member(None, joined, limits)
        self.tokens[token_hash] = replace(token, uses_left=token.uses_left - 1)
        return joined

    def check_token(self, token_hash: bytes, member: ClusterMember, now: float) -> None:
        """Raise `Refusal` unless the token admits this node."""
        if member.id in self.removed:
            text = f"node {member.id} was removed from this cluster; join with an empty data directory"
            raise Refusal("member_removed", text)
        known = self.members.get(member.id)
        if known is None:
            self._check_usable(token_hash, member.role, now)
        elif not member.key or (known.key, known.token) != (member.key, token_hash):
            text = f"node {member.id} is already a member; join with an empty data directory"
            raise Refusal("member_exists", text)

    def _check_usable(self, token_hash: bytes, role: Role, now: float) -> None:
        token = self.tokens.get(token_hash)
        if token is None:
            raise Refusal(
                "token_unknown",
                "the join token is unknown or was revoked; create a new one with `thaiyyal-node cluster tokens create`",
            )
        if token.expires_at <= now:
            raise Refusal(
                "token_expired",
                "the join token has expired; create a new one with `thaiyyal-node cluster tokens create`",
            )
        if token.uses_left <= 0:
            raise Refusal(
                "token_used",
                "the join token has been used up; create a new one with `thaiyyal-node cluster tokens create`",
            )
        if token.role not in ("any", role):
            text = f"the join token is for role {token.role}, but the node requests {role}"
            raise Refusal("token_role", text)

    def mark_up(self, member: ClusterMember, now: float, limits: MembersLimits) -> ClusterMember:
        """Mark a member as up and store its report. In an empty cluster, the node becomes the founder."""
        known = self.members.get(member.id)
        if known is not None:
            if (known.role, member.role) == ("worker", "voter"):
                text = (
                    f"node {member.id} joined as a worker; to become a voter, it must join again with a new data "
                    "directory"
                )
                raise Refusal("member_role", text)
            return self._put_member(known, replace(_merge_report(member, known), up=True), limits)
        if member.id in self.removed:
            raise Refusal("member_removed", f"node {member.id} was removed from this cluster")
        if self.members:
            raise Refusal("member_unknown", f"node {member.id} is not a member of this cluster")
        founder = replace(member, joined_at=now, up=True, draining=False, paused=None, key=b"", token=b"")
        return self._put_member(None, founder, limits)

    def mark_down(self, id: str) -> ClusterMember:
        """Mark a member as down because it was lost or has stopped."""
        known = self._require_member(id)
        return self._set(known, replace(known, up=False))

    def drain(self, id: str, *, on: bool, keeps_vote: bool = False) -> ClusterMember:
        """Start or stop draining a member. A draining member gets no new work."""
        known = self._require_member(id)
        gone_by = known.gone_by if on else None
        return self._set(known, replace(known, draining=on, gone_by=gone_by, keeps_vote=keeps_vote))

    def drain_by(self, id: str, gone_by: float, now: float, *, keeps_vote: bool = False) -> ClusterMember:
        """Drain a member that will be shut down at `gone_by`.

        An earlier deadline that is still in the future wins, because termination notices are repeated.
        """
        known = self._require_member(id)
        if known.gone_by is not None and known.gone_by > now:
            gone_by = min(gone_by, known.gone_by)
        return self._set(known, replace(known, draining=True, gone_by=gone_by, keeps_vote=keeps_vote))

    def pause(self, id: str, paused: PauseInfo | None) -> ClusterMember:
        """Pause dispatching to a member, or resume it with None. Pausing again keeps the first pause."""
        known = self._require_member(id)
        if paused is not None and known.paused is not None:
            return known
        return self._set(known, replace(known, paused=paused))

    def remove(self, id: str, now: float, limits: MembersLimits, *, revoked: bool = False) -> None:
        """Remove a member permanently. This is idempotent. With `revoked`, the keys that it knows are also rotated."""
        if id in self.removed:
            return
        self._require_member(id)
        del self.members[id]
        self.removed[id] = now
        self._put_trust(trust_after_removal(self.trust, revoked=revoked))
        if len(self.removed) > limits.removed_max:
            oldest = min(self.removed.items(), key=lambda item: (item[1], item[0]))[0]
            del self.removed[oldest]

    def _require_member(self, id: str) -> ClusterMember:
        member = self.members.get(id)
        if member is None:
            gone = " (it was removed)" if id in self.removed else ""
            raise Refusal("not_found", f"node {id} is not a member of this cluster{gone}")
        return member

    def _put_member(
        self, known: ClusterMember | None, member: ClusterMember, limits: MembersLimits
    ) -> ClusterMember:
        size = len(_encode(member))
        if size > limits.member_bytes_max:
            text = f"the description of node {member.id} takes {size} bytes (limit {limits.member_bytes_max})"
            raise Refusal("overloaded", text, limit="member_bytes_max")
        if known is None and len(self.members) >= limits.members_max:
            text = f"the cluster has {len(self.members)} members (limit {limits.members_max})"
            raise Refusal("overloaded", text, limit="members_max")
        return self._set(known, member)

    def _set(self, known: ClusterMember | None, member: ClusterMember) -> ClusterMember:
        if known == member:
            return known
        self.members[member.id] = member
        self.revision += 1
        return member

    # ---- trust ---------------------------------------------------------------------------------------------

    def set_trust(self, trust: Trust) -> Trust:
        """Store the next revision of `Trust`. Refuses with `conflict` if it is based on an outdated revision."""
        if trust.revision != self.trust.revision + 1:
            text = f"keys, certificates or members have changed meanwhile (revision {self.trust.revision})"
            raise Refusal("conflict", text)
        if self.trust.authority.now not in (b"", trust.authority.now):
            for hash in list(self.tokens):  # they carry the fingerprint of the retired CA
                del self.tokens[hash]
        self._put_trust(trust)
        return trust

    def _put_trust(self, trust: Trust) -> None:
        self.trust = trust
        self.revision += 1

    # ---- named clients -------------------------------------------------------------------------------------

    def set_client(self, name: str, spec: bytes, limits: MembersLimits, *, only_new: bool) -> None:
        """Register an HTTP client. With `only_new`, an existing name is refused with `conflict`."""
        earlier = self.clients.get(name)
        if earlier is not None and only_new:
            raise Refusal("conflict", f"a named client {name!r} exists already")
        if len(name) > limits.named_client_name_chars_max:
            text = f"the name has {len(name)} characters (limit {limits.named_client_name_chars_max})"
            raise Refusal("overloaded", text, limit="named_client_name_chars_max")
        if earlier is None and len(self.clients) >= limits.named_clients_max:
            text = f"{len(self.clients)} HTTP clients are registered"
            raise Refusal("overloaded", text, limit="named_clients_max")
        size = self.client_bytes + _client_size(name, spec)
        if earlier is not None:
            size -= _client_size(name, earlier)
        if size > limits.named_clients_bytes_max:
            text = f"the named clients would have {size} bytes (limit {limits.named_clients_bytes_max})"
            raise Refusal("overloaded", text, limit="named_clients_bytes_max")
        self.clients[name] = spec
        self.client_bytes = size

    def delete_client(self, name: str) -> None:
        """Delete a registered HTTP client."""
        spec = self.clients.drop(name)
        if spec is None:
            raise Refusal("not_found", f"no named client {name!r} is registered")
        self.client_bytes -= _client_size(name, spec)

    # ---- loading and invariants ----------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """Compute the total size of the HTTP clients after the rows have been loaded."""
        self.client_bytes = sum(_client_size(name, spec) for name, spec in self.clients.items())

    def check_invariants(self) -> None:
        """Raise AssertionError where the tables contradict each other."""
        assert not self.members.keys() & self.removed.keys(), "removed, and a member"
        assert all(id == member.id for id, member in self.members.items())
        assert all(hash == token.hash for hash, token in self.tokens.items())
        assert all(token.uses_left >= 0 for token in self.tokens.values())
        counted = sum(_client_size(name, spec) for name, spec in self.clients.items())
        assert counted == self.client_bytes, f"named clients: counted {counted}, kept {self.client_bytes}"


def _merge_report(report: ClusterMember, known: ClusterMember) -> ClusterMember:
    """Combine a member's own report with the fields that the cluster manages."""
    return replace(
        report,
        joined_at=known.joined_at,
        up=known.up,
        draining=known.draining,
        gone_by=known.gone_by,
        keeps_vote=known.keeps_vote,
        paused=known.paused,
        key=known.key,
        token=known.token,
    )


def _client_size(name: str, spec: bytes) -> int:
    return len(name.encode()) + len(spec)


MEMBERS: Final = Table(
    "members",
    "id TEXT, row BLOB",
    Rows[str, ClusterMember],
    home="cluster",
    shared=True,
    at="membership.members",
    is_copied=False,
)
TOKENS: Final = Table(
    "tokens",
    "hash BLOB, row BLOB",
    Rows[bytes, StoredJoinToken],
    home="cluster",
    shared=False,
    at="membership.tokens",
    is_copied=False,
)
REMOVED: Final = Table(
    "removed_members",
    "id TEXT, at REAL",
    Rows[str, float],
    home="cluster",
    shared=False,
    at="membership.removed",
    is_copied=False,
)
TRUST: Final = SingleRowTable(
    "trust", "row BLOB", Trust, home="cluster", shared=False, at="membership.trust", is_copied=False
)
"""The four tables above describe the cluster and not its work. Copies omit them, as a copy starts a new cluster."""


CLIENTS: Final = Table(
    "named_clients",
    "name TEXT, spec BLOB",
    Rows[str, bytes],
    home="tenant",
    at="membership.clients",
)
