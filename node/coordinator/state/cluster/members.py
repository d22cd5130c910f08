"""Who belongs to the cluster: members, join tokens, ids that were removed, what they trust; named HTTP clients beside.

Part of the replicated state: nothing but the arguments decides. A token is kept as the SHA-256 of its secret, so the
state does not let anybody in. A removed id is remembered: it never becomes a member again. Act when full: refuse;
of removed ids the oldest is forgotten, which then is refused for want of a token instead.

Whether a member lives (`up`) is what the leader has recorded; gossip and the links know it sooner.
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
from node.resource_offer import ResourceOffer

Role = Literal["voter", "worker"]
TokenRole = Literal["voter", "worker", "any"]


class MembersLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`; replicated with the others (limits.py)."""

    members_max: int = 2_000
    """Maximum nodes in the cluster, including those that are down; further joins are rejected. Stays within what gossip
    can handle."""
    member_bytes_max: int = 16 * 1024
    """Maximum encoded size of one node's addresses, queues and labels. A node that exceeds it is rejected."""
    tokens_max: int = 1_000
    """Maximum valid join tokens, sized for manual use. Further tokens are rejected."""
    token_note_chars_max: int = 500
    """Maximum length of a join token's note, which `token list` shows. Longer notes are rejected."""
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
    """Since when nothing is handed out, and whose wish that is."""

    since: float
    by: str = ""
    reason: str = ""
    claimed_by: str = ""  # who else they said to be


class ClusterMember(Struct, array_like=True, frozen=True):
    """One node of the cluster. `up`: it reported to a leader, and was not lost since. Times are cluster time."""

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
    level: int = 1  # the highest feature level that it speaks (levels.py)
    paused: PauseInfo | None = None  # it gets no new work, and stays
    offer: ResourceOffer | None = None  # for steps with `resources`; from feature level 14 on
    gone_by: float | None = None  # it drains, and will be taken away then; from feature level 14 on


def token_id(hash: bytes) -> str:
    """What people call a join token by; says nothing about the secret."""
    return hash[:8].hex()


class StoredJoinToken(Struct, array_like=True, frozen=True):
    """Lets `uses_left` more nodes in until `expires_at` (cluster time)."""

    hash: bytes  # SHA-256 of the secret
    role: TokenRole
    created_at: float
    expires_at: float
    uses_left: int
    note: str = ""

    @property
    def id(self) -> str:
        """See `token_id`."""
        return token_id(self.hash)


def secret_hash(secret: bytes) -> bytes:
    """What the state knows of a token's secret."""
    return hashlib.sha256(secret).digest()


_encode: Final = msgspec.msgpack.Encoder().encode


class MembershipTables:
    """Owner of the tables. `revision` grows with each change."""

    __slots__ = ("client_bytes", "clients", "members", "removed", "revision", "tokens", "trust")

    def __init__(self) -> None:
        self.members: Rows[str, ClusterMember] = Rows()
        self.tokens: Rows[bytes, StoredJoinToken] = Rows()  # by hash
        self.removed: Rows[str, float] = Rows()  # id -> when
        self.clients: Rows[str, bytes] = Rows()  # named HTTP clients: name -> spec, opaque here
        self.client_bytes = 0
        self.trust = Trust()
        self.revision = 0  # of members and removed ids, in this process; not replicated

    # ---- tokens --------------------------------------------------------------------------------------------

    def create_token(self, token: StoredJoinToken, limits: MembersLimits) -> StoredJoinToken:
        """Remember a token; the same one again is answered with what is known. Those of no use make room."""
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
        """Nobody joins with it any more; who has joined stays."""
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
        """Let a node in, by one use of a token. The same node with the same key and token asks again for free: it may
        have died before it stored the answer."""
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
        """Refuses whom this token does not let in."""
        if member.id in self.removed:
            text = f"node {member.id} was removed from this cluster; join with an empty data directory"
            raise Refusal("member_removed", text)
        known = self.members.get(member.id)
        if known is None:
            self._check_usable(token_hash, member.role, now)
        elif not member.key or (known.key, known.token) != (member.key, token_hash):
            text = f"a node {member.id} is a member already; join with an empty data directory"
            raise Refusal("member_exists", text)

    def _check_usable(self, token_hash: bytes, role: Role, now: float) -> None:
        token = self.tokens.get(token_hash)
        if token is None:
            raise Refusal(
                "token_unknown",
                "the join token is unknown or was revoked; create a new one with 'token create'",
            )
        if token.expires_at <= now:
            raise Refusal("token_expired", "the join token has expired; create a new one with 'token create'")
        if token.uses_left <= 0:
            raise Refusal(
                "token_used", "the join token has been used up; create a new one with 'token create'"
            )
        if token.role not in ("any", role):
            text = f"the join token is for role {token.role}, the node asks for {role}"
            raise Refusal("token_role", text)

    def mark_up(self, member: ClusterMember, now: float, limits: MembersLimits) -> ClusterMember:
        """A member reports, with what it offers now. With no members at all it is the founder."""
        known = self.members.get(member.id)
        if known is not None:
            if (known.role, member.role) == ("worker", "voter"):
                text = f"node {member.id} joined as a worker; to vote it has to join anew, with another data directory"
                raise Refusal("member_role", text)
            return self._put_member(known, replace(_merge_report(member, known), up=True), limits)
        if member.id in self.removed:
            raise Refusal("member_removed", f"node {member.id} was removed from this cluster")
        if self.members:
            raise Refusal("member_unknown", f"node {member.id} is not a member of this cluster")
        founder = replace(member, joined_at=now, up=True, draining=False, paused=None, key=b"", token=b"")
        return self._put_member(None, founder, limits)

    def mark_down(self, id: str) -> ClusterMember:
        """It was lost, or has ended."""
        known = self._require_member(id)
        return self._set(known, replace(known, up=False))

    def drain(self, id: str, *, on: bool) -> ClusterMember:
        """It gets no new work, or again."""
        known = self._require_member(id)
        return self._set(known, replace(known, draining=on, gone_by=known.gone_by if on else None))

    def drain_by(self, id: str, gone_by: float, now: float) -> ClusterMember:
        """It drains, and will be gone then. An earlier time that is still to come holds: notices are repeated."""
        known = self._require_member(id)
        if known.gone_by is not None and known.gone_by > now:
            gone_by = min(gone_by, known.gone_by)
        return self._set(known, replace(known, draining=True, gone_by=gone_by))

    def pause(self, id: str, paused: PauseInfo | None) -> ClusterMember:
        """It gets no new work, and stays; None: it does again. Paused twice is paused since the first time."""
        known = self._require_member(id)
        if paused is not None and known.paused is not None:
            return known
        return self._set(known, replace(known, paused=paused))

    def remove(self, id: str, now: float, limits: MembersLimits, *, revoked: bool = False) -> None:
        """Forget it for ever; removing it again changes nothing. `revoked`: and replace what it knows."""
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
            text = f"node {member.id} describes itself with {size} bytes (limit {limits.member_bytes_max})"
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
        """Take the next step. Refuses (`conflict`) one that was thought out before another change."""
        if trust.revision != self.trust.revision + 1:
            text = f"keys, certificates or members have changed meanwhile (revision {self.trust.revision})"
            raise Refusal("conflict", text)
        if self.trust.authority.now not in (b"", trust.authority.now):
            for hash in list(self.tokens):  # they carry the fingerprint of a CA that signs no more
                del self.tokens[hash]
        self._put_trust(trust)
        return trust

    def _put_trust(self, trust: Trust) -> None:
        self.trust = trust
        self.revision += 1

    # ---- named clients -------------------------------------------------------------------------------------

    def set_client(self, name: str, spec: bytes, limits: MembersLimits, *, only_new: bool) -> None:
        """Keep a spec under a name. `only_new`: refuse (`conflict`) a name that is taken."""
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
        """Forget a name."""
        spec = self.clients.drop(name)
        if spec is None:
            raise Refusal("not_found", f"no named client {name!r} is registered")
        self.client_bytes -= _client_size(name, spec)

    # ---- the store -----------------------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """The rows are in: count what is kept beside them."""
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
    """What a member says of itself, with what the cluster knows of it."""
    return replace(
        report,
        joined_at=known.joined_at,
        up=known.up,
        draining=known.draining,
        gone_by=known.gone_by,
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
    at="membership.members",
    is_copied=False,
)
TOKENS: Final = Table(
    "tokens",
    "hash BLOB, row BLOB",
    Rows[bytes, StoredJoinToken],
    home="cluster",
    at="membership.tokens",
    is_copied=False,
)
REMOVED: Final = Table(
    "removed_members",
    "id TEXT, at REAL",
    Rows[str, float],
    home="cluster",
    at="membership.removed",
    is_copied=False,
)
TRUST: Final = SingleRowTable(
    "trust", "row BLOB", Trust, home="cluster", at="membership.trust", is_copied=False
)
"""Who the nodes are, and how one may become one: of the cluster, not of its work. A copy begins another cluster."""
CLIENTS: Final = Table(
    "named_clients", "name TEXT, spec BLOB", Rows[str, bytes], home="tenant", at="membership.clients"
)
