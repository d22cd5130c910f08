"""Streams of the audit log: where each goes, and how far its receiver has confirmed it."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table
from node.features.audit.streams.progress import StreamProgress

LEVEL: Final = 9

# `apply` decides by these three: other numbers need a feature level.
cluster_streams_max: Final = 16
per_tenant_max: Final = 4
all_tenant_streams_max: Final = 128
"""Of all tenants together: the leader serves each."""

StreamKey = tuple[str, str]  # (the tenant that owns it, or CLUSTER; name)
StreamFormat = Literal["plain", "ocsf"]


class AuditStreamSpec(Struct, frozen=True, array_like=True, kw_only=True):
    """What whoever made a stream has said. Secrets are named, and are those of the tenant `secrets_of`."""

    to: str
    form: StreamFormat = "plain"
    tenant: str | None = None
    """Only its records; None: all."""
    actions: tuple[str, ...] = ()
    only_refused: bool = False
    ca: str = ""
    """PEM; without it the system's authorities count."""
    secrets_of: str = ""
    certificate_secret: str = ""
    header: str = "Authorization"
    header_secret: str = ""
    backlog_per_s: int = 5000
    by_operator: bool = False
    """Then the rules for the addresses of `http` steps do not bind it."""


class AuditStream(Struct, frozen=True, array_like=True):
    """It belongs to the cluster, or to the tenant in its key. `run` tells its place from that of an earlier stream of
    its name, and from the place that it had before it was set back. `down_since`: 0 while it is not."""

    spec: AuditStreamSpec
    revision: int
    changed_at: float
    run: int
    progress: StreamProgress
    is_paused: bool = False
    down_since: float = 0.0
    problem: str = ""


STREAMS: Final = Table(
    "audit_streams", "tenant TEXT, name TEXT, row BLOB", Rows[StreamKey, AuditStream], home="tenant"
)


def stream_label(key: StreamKey) -> str:
    """In messages and metrics."""
    return key[1] if key[0] == CLUSTER else "/".join(key)


def unknown_stream_message(key: StreamKey) -> str:
    """The text for one that is not there."""
    return (
        f"there is no stream {stream_label(key)}; `thaiyyal-node audit stream list` has those that there are"
    )


class PutStream(Command, frozen=True, tag=230):
    """Make or change one. `after`: it begins, or begins again, behind this record, but never behind one that it
    has still to send; None: a new one with the next record, and another keeps its place. `origin`: of its address, for
    the audit log; a path may hold a secret."""

    feature_level = LEVEL
    owner: str
    name: str
    spec: AuditStreamSpec
    origin: str
    after: int | None = None

    def apply(self, context: ApplyContext) -> None:
        streams, key, head = STREAMS.of(context.state), (self.owner, self.name), context.state.audit
        known = streams.get(key)
        if known is None:
            self._check_limits(streams)
            known = AuditStream(
                self.spec, 0, context.now, head.number, StreamProgress(head.number, head.number, head.hash)
            )
        if self.after is not None:
            after = min(self.after, head.number, known.progress.complete_up_to)
            progress = StreamProgress(after, after, head.hash).skip_to(head.number, head.hash)
            known = replace(known, run=max(known.run + 1, head.number), progress=progress)
        streams[key] = replace(known, spec=self.spec, revision=known.revision + 1, changed_at=context.now)

    def _check_limits(self, streams: Rows[StreamKey, AuditStream]) -> None:
        own = sum(owner == self.owner for owner, _ in streams)
        if self.owner == CLUSTER:
            if own >= cluster_streams_max:
                raise Refusal("conflict", f"the cluster has {own} streams, the most it may have; delete one")
        elif own >= per_tenant_max:
            raise Refusal("conflict", f"this tenant has {own} streams, the most it may have; delete one")
        elif sum(owner != CLUSTER for owner, _ in streams) >= all_tenant_streams_max:
            text = (
                f"all tenants together have {all_tenant_streams_max} streams, "
                "the most they may have; ask the operator"
            )
            raise Refusal("conflict", text)

    def audit_description(self) -> AuditDescription:
        return _describe("putAuditStream", self.owner, self.name, self.origin)


class PauseStream(Command, frozen=True, tag=231):
    """Send nothing, or go on. It keeps its place."""

    feature_level = LEVEL
    owner: str
    name: str
    is_paused: bool

    def apply(self, context: ApplyContext) -> None:
        key = self.owner, self.name
        STREAMS.of(context.state)[key] = replace(_require_stream(context, key), is_paused=self.is_paused)

    def audit_description(self) -> AuditDescription:
        return _describe("pauseAuditStream" if self.is_paused else "resumeAuditStream", self.owner, self.name)


class DeleteStream(Command, frozen=True, tag=232):
    """Forget it, and its place."""

    feature_level = LEVEL
    owner: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        _require_stream(context, (self.owner, self.name))
        del STREAMS.of(context.state)[self.owner, self.name]

    def audit_description(self) -> AuditDescription:
        return _describe("deleteAuditStream", self.owner, self.name)


class RecordStreamProgress(InternalCommand, frozen=True, tag=233):
    """Its receiver has confirmed so much. It leaves no record, which would have to be sent in its turn."""

    feature_level = LEVEL
    owner: str
    name: str
    run: int
    progress: StreamProgress

    def apply(self, context: ApplyContext) -> None:
        streams, key = STREAMS.of(context.state), (self.owner, self.name)
        known = streams.get(key)
        if known is not None and known.run == self.run:
            streams[key] = replace(known, progress=self.progress)


class RecordStreamHealth(Command, frozen=True, tag=234):
    """It has been failing `since`, or with 0 works again. Refused where that is no news: one record for each."""

    feature_level = LEVEL
    owner: str
    name: str
    since: float
    problem: str = ""

    def apply(self, context: ApplyContext) -> None:
        key = self.owner, self.name
        known = _require_stream(context, key)
        if bool(known.down_since) == bool(self.since):
            raise Refusal("conflict", f"that is known of the stream {stream_label(key)}")
        STREAMS.of(context.state)[key] = replace(known, down_since=self.since, problem=self.problem)

    def audit_description(self) -> AuditDescription:
        return _describe("auditStreamDown" if self.since else "auditStreamUp", self.owner, self.name)


def _require_stream(context: ApplyContext, key: StreamKey) -> AuditStream:
    known = STREAMS.of(context.state).get(key)
    if known is None:
        raise Refusal("not_found", unknown_stream_message(key))
    return known


def _describe(action: str, owner: str, name: str, about: str = "") -> AuditDescription:
    return AuditDescription(action, stream_label((owner, name)), about, of_cluster=owner == CLUSTER)
