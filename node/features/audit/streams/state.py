"""The replicated state of audit streams: their destinations and confirmed progress."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.permissions import Permission
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.references import Reference
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import Arrival, RowLimit, RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, SharedRows, Table
from node.features.audit.streams.progress import StreamProgress
from node.schema.json_fields import After, Convert, Count, Internal, JsonName, NullIfEmpty

# `apply` depends on these three limits, so changing one requires a new feature level.
cluster_streams_max: Final = 16
per_tenant_max: Final = 4
all_tenant_streams_max: Final = 128
"""The limit across all tenants, needed because the leader serves every stream."""

StreamKey = tuple[str, str]  # (owning tenant or CLUSTER, name)
StreamFormat = Literal["plain", "ocsf"]


def _only_filter(only_refused: bool) -> Literal["refused"] | None:
    return "refused" if only_refused else None


class AuditStreamSpec(Struct, frozen=True, array_like=True, kw_only=True):
    """The user's configuration of a stream. Secrets are referenced by name, in the tenant `secrets_of`."""

    to: str
    form: Annotated[StreamFormat, JsonName("as")] = "plain"
    tenant: Annotated[str | None, After("actions")] = None
    """The tenant whose records are sent, or None for all tenants."""
    actions: tuple[str, ...] = ()
    only_refused: Annotated[bool, JsonName("only"), After("as"), Convert(_only_filter)] = False
    ca: NullIfEmpty[str] = ""
    """The trusted CA certificates in PEM format. If empty, the system's CAs are used."""
    secrets_of: Internal[str] = ""
    certificate_secret: NullIfEmpty[str] = ""
    header: str = "Authorization"
    header_secret: NullIfEmpty[str] = ""
    backlog_per_s: Count = 5000
    by_operator: Internal[bool] = False
    """Whether the operator created the stream, which exempts it from the URL restrictions of `http` steps."""


class StreamMove(Struct, frozen=True, array_like=True):
    """A move of a stream's tenant. Once the stream has sent the earlier partition's records, it continues at `then`."""

    epoch: int
    then: StreamProgress


class AuditStream(Struct, frozen=True, array_like=True):
    """A stream that belongs to the cluster or to the tenant in its key.

    `run` distinguishes its progress from that of an earlier stream with the same name, and from its own progress before
    a rewind. `down_since` is 0 unless the stream is down.
    """

    spec: AuditStreamSpec
    revision: int
    changed_at: float
    run: int
    progress: StreamProgress
    is_paused: bool = False
    down_since: float = 0.0
    problem: str = ""
    moves: tuple[StreamMove, ...] = ()
    """If there are any, `progress` refers to the chain that the tenant left in the first one."""


class _StreamMover(RowMover[StreamKey, AuditStream]):
    def complete(self, state: State, arrival: Arrival) -> None:
        streams, head = STREAMS.of(state), state.audit
        move = StreamMove(
            state.tenant_homes[arrival.tenant].epoch, StreamProgress(head.number, head.number, head.hash)
        )
        for key in sorted(key for key in streams if key[0] == arrival.tenant):
            streams[key] = replace(streams[key], moves=(*streams[key].moves, move))


class _ClusterStreams(SharedRows):
    """Shares the settings of the cluster's streams. Each partition sends its own records, and has its own position."""

    exports_data = True

    def select(self, table: Table[Any], state: State) -> dict[StreamKey, AuditStream]:
        return {
            key: AuditStream(
                row.spec, row.revision, row.changed_at, 0, StreamProgress(0, 0, b""), row.is_paused
            )
            for key, row in super().select(table, state).items()
        }

    def write(self, table: Table[Any], state: State, key: StreamKey, row: AuditStream | None) -> None:
        known, head = table.of(state).get(key), state.audit
        if row is not None and known is not None:
            row = replace(row, run=known.run, progress=known.progress, down_since=known.down_since)
        elif row is not None:
            row = replace(row, run=head.number, progress=StreamProgress(head.number, head.number, head.hash))
        super().write(table, state, key, row)


class _StreamSetting(Command, frozen=True):
    tenant_from = ("owner", "tenant")
    owner: str

    @property
    def is_shared(self) -> bool:
        return self.owner == CLUSTER


class _StreamRows(Rows[StreamKey, AuditStream]):
    __slots__ = ()

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the secrets with which streams authenticate."""
        for (owner, stream), row in self.items() if kind == "secret" else ():
            spec, permission = row.spec, Permission.AUDIT if owner == tenant else Permission.CLUSTER_ADMIN
            for secret in filter(None, (spec.certificate_secret, spec.header_secret)):
                if spec.secrets_of == tenant:
                    yield Reference(secret, "audit stream", stream, permission=permission)


STREAMS: Final = Table(
    "audit_streams",
    "tenant TEXT, name TEXT, row BLOB",
    _StreamRows,
    home="tenant",
    shared=_ClusterStreams(CLUSTER),
    mover=_StreamMover(limit=RowLimit("all_tenant_streams_max", lambda _: all_tenant_streams_max)),
)


def has_unsent_records(state: State, tenant: str, up_to: int) -> bool:
    """Return whether a stream has yet to deliver a moved tenant's records of this partition, up to a number.

    The tenant's own streams do not count, because they have moved with it and read the copy of its records.
    """
    return any(
        (stream.moves[-1].then if stream.moves else stream.progress).complete_up_to < up_to
        for (owner, _), stream in STREAMS.of(state).items()
        if owner != tenant and stream.spec.tenant in (None, tenant)
    )


def stream_label(key: StreamKey) -> str:
    """Return the stream's name for messages and metrics."""
    return key[1] if key[0] == CLUSTER else "/".join(key)


def unknown_stream_message(key: StreamKey) -> str:
    """Return the error message for a stream that does not exist."""
    return f"there is no stream {stream_label(key)}; `thaiyyal-node audit streams list` lists the streams"


class PutStream(_StreamSetting, frozen=True, tag=230):
    """Create or update a stream.

    The stream starts or restarts after record `after`, but never skips an unsent record. If `after` is None, a new
    stream starts at the next record and an existing one keeps its position. `origin` is the URL for the audit record,
    without the path, which may contain a secret.
    """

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
            own = known.moves[-1].then if known.moves else known.progress
            after = min(self.after, head.number, own.complete_up_to)
            progress = StreamProgress(after, after, head.hash).skip_to(head.number, head.hash)
            if known.moves:
                known = replace(known, moves=(*known.moves[:-1], replace(known.moves[-1], then=progress)))
            else:
                known = replace(known, run=max(known.run + 1, head.number), progress=progress)
        streams[key] = replace(known, spec=self.spec, revision=known.revision + 1, changed_at=context.now)

    def _check_limits(self, streams: Rows[StreamKey, AuditStream]) -> None:
        own = sum(owner == self.owner for owner, _ in streams)
        if self.owner == CLUSTER:
            if own >= cluster_streams_max:
                raise Refusal("conflict", f"the cluster has reached its limit of {own} streams; delete one")
        elif own >= per_tenant_max:
            raise Refusal("conflict", f"this tenant has reached its limit of {own} streams; delete one")
        elif sum(owner != CLUSTER for owner, _ in streams) >= all_tenant_streams_max:
            text = (
                f"the tenants have reached their combined limit of {all_tenant_streams_max} streams; "
                "contact the operator"
            )
            raise Refusal("conflict", text)

    def audit_description(self) -> AuditDescription:
        return _describe("putAuditStream", self.owner, self.name, self.origin)


class PauseStream(_StreamSetting, frozen=True, tag=231):
    """Pause or resume a stream, keeping its position."""

    name: str
    is_paused: bool

    def apply(self, context: ApplyContext) -> None:
        key = self.owner, self.name
        STREAMS.of(context.state)[key] = replace(_require_stream(context, key), is_paused=self.is_paused)

    def audit_description(self) -> AuditDescription:
        return _describe("pauseAuditStream" if self.is_paused else "resumeAuditStream", self.owner, self.name)


class DeleteStream(_StreamSetting, frozen=True, tag=232):
    """Delete a stream and its position."""

    name: str

    def apply(self, context: ApplyContext) -> None:
        _require_stream(context, (self.owner, self.name))
        del STREAMS.of(context.state)[self.owner, self.name]

    def audit_description(self) -> AuditDescription:
        return _describe("deleteAuditStream", self.owner, self.name)


class RecordStreamProgress(InternalCommand, frozen=True, tag=233):
    """Store a stream's confirmed progress. This writes no audit record, because that would have to be streamed too."""

    tenant_from = ("owner", "tenant")
    owner: str
    name: str
    run: int
    progress: StreamProgress

    def apply(self, context: ApplyContext) -> None:
        streams, key = STREAMS.of(context.state), (self.owner, self.name)
        known = streams.get(key)
        if known is not None and known.run == self.run:
            streams[key] = replace(known, progress=self.progress)


class AdvanceMovedStream(InternalCommand, frozen=True, tag=578):
    """Continue a stream in the next partition's chain, because the records before its first move have arrived."""

    tenant: str
    name: str
    run: int

    def apply(self, context: ApplyContext) -> None:
        streams, key = STREAMS.of(context.state), (self.tenant, self.name)
        known = streams.get(key)
        if known is not None and known.run == self.run and known.moves:
            streams[key] = replace(
                known, run=known.run + 1, progress=known.moves[0].then, moves=known.moves[1:]
            )


class RecordStreamHealth(Command, frozen=True, tag=234):
    """Record that a stream has been down since `since`, or has recovered if that is 0.

    The command is refused if the health is unchanged, so each change has exactly one audit record.
    """

    tenant_from = ("owner", "tenant")
    owner: str
    name: str
    since: float
    problem: str = ""

    def apply(self, context: ApplyContext) -> None:
        key = self.owner, self.name
        known = _require_stream(context, key)
        if bool(known.down_since) == bool(self.since):
            raise Refusal("conflict", f"this status of the stream {stream_label(key)} is already recorded")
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
