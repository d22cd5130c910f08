"""The /v1/audit/streams routes, which configure where the audit log is sent.

An admin of all tenants manages the cluster's streams by default, and a tenant's streams with `?of=`. A tenant's admin
manages only that tenant's streams.
"""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
    UPDATE_PROBLEMS,
)
from node.api.responses.problems import ApiError, invalid_query, invalid_value
from node.api.router import Route
from node.api.shared.partitions import (
    UnavailablePartitions,
    gather_partitions,
    query_partition,
    query_partitions,
)
from node.authorization import evaluator
from node.authorization.permissions import Permission, permits
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import NotFound
from node.features.audit.streams.destinations import parse_destination
from node.features.audit.streams.partitions import merge_streams
from node.features.audit.streams.queries import (
    DeleteAuditStreamRequest,
    GetAuditStream,
    ListAuditStreams,
    ListPartitionStreams,
    PauseAuditStreamRequest,
    PutAuditStreamRequest,
)
from node.features.audit.streams.source import backlog_per_s_max
from node.features.audit.streams.state import AuditStreamSpec, StreamFormat, StreamKey, unknown_stream_message
from node.features.audit.streams.views import StreamView
from node.schema.json_fields import Doc

TAG: Final = "audit log"

tenants_backlog_per_s_max: Final = 5000
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_SECRET: Final = re.compile(r"AUDIT_[A-Za-z0-9_]{1,94}")
_RESERVED_HEADERS: Final = re.compile(
    r"content-.*|host|connection|transfer-encoding|trailer|expect|upgrade|te", re.IGNORECASE
)

_Of = Annotated[
    str | None,
    Doc("The tenant that owns the stream. Only an admin of all tenants can specify another tenant."),
]
Word = Annotated[str, Meta(pattern=r"^[A-Za-z0-9._-]{1,100}$(?!\n)")]


class AuditStreams(Struct, frozen=True):
    """A list of audit streams."""

    streams: list[StreamView]
    unavailable_partitions: UnavailablePartitions = ()


class StreamBody(Struct, frozen=True, forbid_unknown_fields=True, rename={"form": "as"}):
    """The configuration of an audit stream.

    - `to`: a `syslog+tls://`, `https://` or `otlp://` URL. Without TLS, use `http://` or `otlp+http://`.
    - `only`, `actions`, `tenant`: filters that select records.
    - `ca`: the receiver's CA certificate, in PEM format.
    - `certificate_secret`: the secret that holds the client certificate and its key.
    - `header_secret`: the secret that holds the value of `header`.
    - `since`: the Unix time from which to send or resend records. By default, a new stream starts now and an existing
      stream keeps its position.
    - `backlog_per_s`: the number of backlog records to send per second.
    """

    to: Annotated[str, Meta(max_length=2000)]
    form: StreamFormat = "plain"
    only: Literal["refused"] | None = None
    actions: Annotated[tuple[Word, ...], Meta(max_length=50)] = ()
    tenant: Word | None = None
    ca: Annotated[str, Meta(max_length=16_384)] | None = None
    certificate_secret: Word | None = None
    header: Word = "Authorization"
    header_secret: Word | None = None
    since: Annotated[float, Meta(ge=0, le=99_999_999_999)] | None = None
    backlog_per_s: Annotated[int, Meta(ge=10, le=backlog_per_s_max)] = 5000


@Route("GET /v1/audit/streams", "listAuditStreams", Permission.AUDIT, problems=(400, 404, 503))
async def list_streams(call: Call, *, of: _Of = None) -> AuditStreams:
    """List audit streams with their destinations and lag.

    An admin of all tenants sees all streams.
    """
    owner = _owner(call, of)
    directory = call.node.partitions.directory
    if owner == CLUSTER and directory.partitions:
        found, problems = await query_partitions(call, ListPartitionStreams())
        return AuditStreams(merge_streams(found, directory), tuple(problems))
    return AuditStreams(await _call_leader(call, of, ListAuditStreams(owner or None)))


@Route("GET /v1/audit/streams/{name}", "getAuditStream", Permission.AUDIT, problems=(400, 404, 409, 503))
async def get_stream(call: Call, *, of: _Of = None) -> StreamView:
    """Get an audit stream, including its backlog and undelivered records."""
    key, directory = _key(call, of), call.node.partitions.directory
    if key[0] != CLUSTER or not directory.partitions:
        return await _call_leader(call, of, GetAuditStream(*key))
    names = [DEFAULT_PARTITION, *(name for name, each in directory.partitions.items() if not each.within)]
    results = await gather_partitions(
        call, names, lambda name: query_partition(call, name, ListPartitionStreams())
    )
    found = results.found if DEFAULT_PARTITION in results.found else results.complete()
    for view in merge_streams(found, directory):
        if (view.owner, view.name) == key:
            missing = [f"partition {name} did not respond" for name in results.problems]
            return replace(view, problem="; ".join(filter(None, [view.problem, *missing])))
    raise NotFound(unknown_stream_message(key))


@Route(
    "PUT /v1/audit/streams/{name}",
    "putAuditStream",
    Permission.ACCESS,
    body=StreamBody,
    problems=(*CREATE_PROBLEMS, 404),
    row="audit_streams name",
)
async def put_stream(call: Call, *, of: _Of = None) -> StreamView:
    """Create or update an audit stream.

    An existing stream keeps its position unless `since` is given.
    """
    owner, name = await _writable_key(call, of)
    body = await call.read(StreamBody)
    spec = _validated_spec(body, owner, owner or call.caller.tenant, by_operator=_is_operator(call))
    return await _call_leader(call, of, PutAuditStreamRequest(owner, name, spec, body.since))


@Route(
    "POST /v1/audit/streams/{name}/pause",
    "pauseAuditStream",
    Permission.ACCESS,
    problems=UPDATE_PROBLEMS,
    row="audit_streams name",
)
async def pause_stream(call: Call, *, of: _Of = None) -> StreamView:
    """Pause an audit stream, keeping its position."""
    return await _call_leader(call, of, PauseAuditStreamRequest(*await _writable_key(call, of), True))


@Route(
    "POST /v1/audit/streams/{name}/resume",
    "resumeAuditStream",
    Permission.ACCESS,
    problems=UPDATE_PROBLEMS,
    row="audit_streams name",
)
async def resume_stream(call: Call, *, of: _Of = None) -> StreamView:
    """Resume an audit stream from its position."""
    return await _call_leader(call, of, PauseAuditStreamRequest(*await _writable_key(call, of), False))


@Route(
    "DELETE /v1/audit/streams/{name}",
    "deleteAuditStream",
    Permission.ACCESS,
    problems=(400, 404, 409, 429, 503, 507),
    row="audit_streams name",
)
async def delete_stream(call: Call, *, of: _Of = None) -> None:
    """Delete an audit stream and its position."""
    await _call_leader(call, of, DeleteAuditStreamRequest(*await _writable_key(call, of)))


async def _call_leader[A](call: Call, of: str | None, request: Query[A] | Mutation[A]) -> A:
    """Send a request to the partition of the tenant `of`. Only `default` changes the cluster's streams."""
    if isinstance(request, Query) or _owner(call, of) != CLUSTER:
        return await (await call.for_tenant(of) if of else call).call_leader(request)
    response = await (await call.in_partition(DEFAULT_PARTITION)).call_leader(request)
    await call.server.routing.update_shared_data()
    return response


def _is_operator(call: Call) -> bool:
    return permits(call.caller, Permission.CLUSTER_ADMIN)


def _owner(call: Call, of: str | None) -> str:
    if of is not None and not _NAME.fullmatch(of):
        raise invalid_query("of", "must be a tenant name")
    if _is_operator(call):
        return of or CLUSTER
    if of not in (None, call.caller.tenant):
        raise ApiError("not_found", f"tenant {of} does not exist, or you may not read its streams")
    return call.caller.tenant


def _key(call: Call, of: str | None) -> StreamKey:
    if not _NAME.fullmatch(call.parameters["name"]):
        raise invalid_value(
            "name", "must have 1 to 64 letters, digits, `.`, `-` and `_`, and start with a letter or a digit"
        )
    return _owner(call, of), call.parameters["name"]


async def _writable_key(call: Call, of: str | None) -> StreamKey:
    """Return the stream's key after checking that the caller may read the records that the stream exposes."""
    key = _key(call, of)
    await call.check(Permission.AUDIT, evaluator.TENANT)
    if _is_operator(call):
        await call.check(Permission.CLUSTER_ADMIN, evaluator.CLUSTER)
    return key


def _validated_spec(body: StreamBody, owner: str, secrets_of: str, *, by_operator: bool) -> AuditStreamSpec:
    try:
        address = parse_destination(body.to)
    except ValueError as error:
        raise invalid_value("to", str(error)) from None
    for field in ("certificate_secret", "header_secret"):
        if (name := getattr(body, field)) is not None and not _SECRET.fullmatch(name):
            text = (
                "must name a secret that starts with AUDIT_, so that a stream cannot send out a secret that "
                "is meant for steps"
            )
            raise invalid_value(field, text)
    if owner and body.tenant not in (None, owner):
        raise invalid_value("tenant", f"a stream of tenant {owner} can send only that tenant's records")
    if not address.has_tls and (body.ca or body.certificate_secret):
        raise invalid_value("to", "does not use TLS, so it cannot have a CA or a client certificate")
    if body.header_secret and address.protocol == "syslog":
        raise invalid_value(
            "header_secret", "syslog has no headers; authenticate with a client certificate instead"
        )
    if body.header_secret and not (address.has_tls or address.is_loopback):
        raise invalid_value("header_secret", "would be sent unencrypted; use https:// or otlp://")
    if _RESERVED_HEADERS.fullmatch(body.header):
        raise invalid_value("header", "is a reserved header that the stream sets")
    if body.header != "Authorization" and not body.header_secret:
        raise invalid_value("header", "requires `header_secret`, the secret that contains the header's value")
    if not by_operator and body.backlog_per_s > tenants_backlog_per_s_max:
        text = (
            f"must be at most {tenants_backlog_per_s_max}, unless the cluster's operator creates the stream"
        )
        raise invalid_value("backlog_per_s", text)
    return AuditStreamSpec(
        to=body.to,
        form=body.form,
        tenant=owner or body.tenant,
        actions=tuple(sorted(set(body.actions))),
        only_refused=body.only == "refused",
        ca=_certificates(body.ca),
        secrets_of=secrets_of,
        certificate_secret=body.certificate_secret or "",
        header=body.header,
        header_secret=body.header_secret or "",
        backlog_per_s=body.backlog_per_s,
        by_operator=by_operator,
    )


def _certificates(pem: str | None) -> str:
    """Extract only the certificates, so that a private key in the same file is not stored."""
    found = re.findall(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----", pem or "")
    if pem is not None and not found:
        raise invalid_value("ca", "must contain a PEM certificate (-----BEGIN CERTIFICATE-----)")
    return "".join(f"{each}\n" for each in found)
