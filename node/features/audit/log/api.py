"""The /v1/audit routes, which list, export and prove audit records."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.openapi.schema import (
    COUNT,
    TEXT,
    TEXT_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.requests.query_parameters import Limit, Parse, parse_integer
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply, StreamReply, header_lines
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.partitions import query_partitions
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.queries import LeaderCaller
from node.features.audit.log.partitions import (
    ChainPartition,
    chain_leader,
    other_partitions,
    partition_statuses,
    sees_all_tenants,
)
from node.features.audit.log.queries import (
    NEWEST,
    AuditFilter,
    ExportAudit,
    ExportHistory,
    FinalizeAuditSegment,
    FinalizePartitionSegment,
    GetAuditStatus,
    ListAudit,
    ProveAuditRecord,
    stream_export,
)
from node.features.audit.log.status import AuditStatus
from node.schema.json_fields import Doc, JsonName, OmitIfEmpty, Ref, schema_name

TAG: Final = "audit log"
TAG_ABOUT: Final = "Read, export and prove audit records, and stream them to other systems"


_Since = Annotated[float, Meta(ge=0, le=99_999_999_999), Doc("Select records at or after this Unix time.")]
_Until = Annotated[float, Meta(ge=0, le=99_999_999_999), Doc("Select records before this Unix time.")]


@schema_name("AuditPage")
class AuditRecords(Struct, frozen=True, kw_only=True):
    """A page of records in their canonical form."""

    records: list[Annotated[Raw, Ref("AuditRecord")]]
    cursor: Annotated[
        str | None, Doc("The cursor of the next page. Even a page with few records can have one.")
    ]
    other_partitions: Annotated[
        OmitIfEmpty[tuple[str, ...]],
        Doc("The partitions that have further records. Pass one as `partition`."),
    ] = ()


@Route(
    "GET /v1/audit",
    "listAudit",
    Permission.AUDIT,
    problems=(400, 404, 503),
    is_counted=True,
)
async def list_records(
    call: Call,
    *,
    tenant: Annotated[str | None, Doc("Filter by tenant.")] = None,
    who: Annotated[str, Doc("Select callers whose subject contains this text.")] = "",
    action: Annotated[str, Doc("Filter by API operation, given as its operationId.")] = "",
    target: Annotated[str, Doc("Filter by the ID or name of the target.")] = "",
    partial: Annotated[
        bool,
        Doc(
            "1 matches `who`, `action` and `target` as substrings in any case. `action` can then list up to 50 "
            "alternatives, separated by commas, and `target` also searches `about`."
        ),
    ] = False,
    refused: Annotated[bool, Doc("1 returns only denied or rejected calls.")] = False,
    since: _Since = 0.0,
    until: _Until = 0.0,
    limit: Limit = 50,
    below: Annotated[
        int, JsonName("cursor"), Parse(parse_integer), Doc("The cursor from the previous page.")
    ] = 0,
    partition: ChainPartition = "",
) -> AuditRecords:
    """List audit records, newest first.

    Each record shows who did what, from where, when, and with which outcome. Records are returned in their canonical
    form.
    """
    audit_filter = AuditFilter(
        tenant=_visible_tenant(call, tenant),
        who=who,
        action=action,
        target=target,
        partial=partial,
        refused=refused,
        since=since,
        until=until,
    )
    call_leader = await chain_leader(call, partition, audit_filter.tenant)
    page = await call_leader(ListAudit(audit_filter, below or NEWEST, limit))
    cursor = None if page.cursor is None else str(page.cursor)
    return AuditRecords(
        records=[Raw(each) for each in page.records],
        cursor=cursor,
        other_partitions=other_partitions(call, partition, audit_filter.tenant),
    )


@Route(
    "GET /v1/audit:export",
    "exportAudit",
    Permission.AUDIT,
    {200: ""},
    problems=(400, 404, 503),
    content="application/x-ndjson",
    is_audited=True,
)
async def export(
    call: Call,
    *,
    tenant: Annotated[str | None, Doc("Limit the response to what this tenant may see.")] = None,
    since: _Since = 0.0,
    until: _Until = 0.0,
    partition: ChainPartition = "",
) -> AnyReply:
    """Export the audit log as hash-chained JSON lines, signed at both ends.

    Records are ordered oldest first. An interrupted export has no closing seal. Use `thaiyyal-node audit verify` to
    verify an export offline. The header `X-Thaiyyal-Other-Partitions` names the partitions that have further records;
    pass each as `partition`.
    """
    audit_filter = AuditFilter(tenant=_visible_tenant(call, tenant), since=since, until=until)
    return await _stream_export(
        await chain_leader(call, partition, audit_filter.tenant),
        ExportAudit(audit_filter),
        other_partitions(call, partition, audit_filter.tenant),
    )


@Route("GET /v1/audit/status", "getAuditStatus", Permission.AUDIT, problems=(400, 404, 503))
async def get_status(call: Call, *, partition: ChainPartition = "") -> AuditStatus:
    """Get the status of the audit log: its segments, missing records and latest external timestamp.

    The status of the disk, archive and timestamp authority is included only if the caller may see the records of all
    tenants.
    """
    tenant = _visible_tenant(call, None)
    status = await (await chain_leader(call, partition, tenant))(GetAuditStatus(tenant is None))
    if other_partitions(call, partition, tenant):
        return replace(status, partitions=await partition_statuses(call))
    return status


@Route(
    "GET /v1/audit/records/{number}/proof",
    "proveAuditRecord",
    Permission.AUDIT,
    {200: "AuditProof"},
    problems=(400, 404, 409, 503),
    is_audited=True,
)
async def prove(
    call: Call,
    *,
    partition: ChainPartition = "",
    tenant: Annotated[
        str | None, Doc("Use the audit log of the partition in which this tenant lives.")
    ] = None,
) -> AnyReply:
    """Get a proof that one record is in the audit log.

    The proof reveals no other record. Use `thaiyyal-node audit verify` to verify it offline.
    """
    number = call.parameters["number"]
    if not (number.isascii() and number.isdigit() and len(number) < 19):
        raise ApiError("not_found", f"there is no record {number[:100]!r}: records are numbered from 1")
    call_leader = await chain_leader(call, partition, _visible_tenant(call, tenant))
    return Reply(await call_leader(ProveAuditRecord(int(number), _visible_tenant(call, None))) + b"\n")


@Route(
    "POST /v1/audit:seal",
    "sealAudit",
    Permission.CLUSTER_ADMIN,
    {200: "AuditSegment"},
    problems=(400, 409, 503),
)
async def finalize_segment(call: Call) -> AnyReply:
    """Finalize the open segment before the end of its hour, so that it is timestamped and archived.

    Each partition finalizes its own segment, and the response describes that of `default`. If a partition does not
    respond, the error names it.
    """
    call.query()
    if call.node.partitions.directory.partitions:
        segment = (await query_partitions(call, FinalizePartitionSegment())).complete()[DEFAULT_PARTITION]
    else:
        segment = await call.call_leader(FinalizeAuditSegment())
    return Reply(msgspec.json.encode(segment) + b"\n")


@Route(
    "GET /v1/executions/{id}/history:export",
    "exportHistory",
    Permission.READ,
    {200: ""},
    tag="executions",
    problems=(400, 404, 503),
    content="application/x-ndjson",
    resource=CHECKED_ON_LOOKUP,
)
async def export_history(call: Call) -> AnyReply:
    """Export an execution's history as hash-chained JSON lines, signed at both ends."""
    call.query()
    return await _stream_export(call.call_leader, ExportHistory(await execution_id_of(call)))


async def _stream_export(
    call_leader: LeaderCaller, export_query: ExportAudit | ExportHistory, others: tuple[str, ...] = ()
) -> AnyReply:
    chunks = stream_export(call_leader, export_query)
    first = await anext(chunks)  # Until streaming starts, a failure can still become an error response.
    headers = header_lines({"X-Thaiyyal-Other-Partitions": ", ".join(others)} if others else {})
    return StreamReply(_prepend(first, chunks), content_type="application/x-ndjson", headers=headers)


async def _prepend(first: bytes, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for chunk in chunks:
        yield chunk


def _visible_tenant(call: Call, requested: str | None) -> str | None:
    """Return the tenant to filter by, or None for all. Raises `ApiError` if the caller may not see that tenant."""
    if sees_all_tenants(call):
        return requested
    if requested not in (None, call.caller.tenant):
        raise ApiError(
            "not_found", f"tenant {requested[:100]!r} does not exist, or you may not read its records"
        )
    return call.caller.tenant


# Records, segments and proofs are hashed or signed, so the routes send them in their canonical form.
SCHEMAS: Final[dict[str, Json]] = {
    "AuditSegment": object_of(
        dict.fromkeys(("format", "previous", "hash", "root"), TEXT)
        | dict.fromkeys(("number", "first", "last", "since", "until"), COUNT)
    ),
    "AuditProof": object_of(
        {
            "format": {**TEXT, "description": "docs/reference/audit-format.md explains all fields."},
            "record": TEXT,
            "path": {"type": "array", "items": TEXT},
            "segment": ref("AuditSegment"),
            "seal": {"type": "object"},
            "stamp": TEXT_OR_NULL,
            "authorities": {"type": "array", "items": {"type": "object"}},
        }
    ),
    "AuditRecord": object_of(
        {
            "number": {**COUNT, "description": "The record's position in the log. Numbers have no gaps."},
            "at": {**COUNT, "description": "Cluster time in milliseconds since 1970."},
            "tenant": {"type": "string", "description": "The tenant. Empty for records of the cluster."},
            "who": TEXT,
            "action": {"type": "string", "description": "An operationId from this OpenAPI document."},
            "target": TEXT,
            "about": TEXT,
            "outcome": {
                "type": "string",
                "description": "`done` or absent if the call succeeded; otherwise `repeated` or an error code.",
            },
            "how": TEXT,
            "role": TEXT,
            "from": TEXT,
            "request": {"type": "string", "description": "The X-Request-Id of the response."},
            "node": {"type": "string", "description": "The node that rejected the call."},
            "count": {**COUNT, "description": "The number of identical calls that this record represents."},
            "salt": TEXT,
            "receipt": {**TEXT, "description": "The signed receipt of an erasure, as JSON."},
        },
        optional=(
            "target",
            "about",
            "outcome",
            "how",
            "role",
            "from",
            "request",
            "node",
            "count",
            "salt",
            "receipt",
        ),
    ),
}
