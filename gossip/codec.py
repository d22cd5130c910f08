"""Encodes and decodes stream messages, converting between `TableSync` and its wire form, `WireTable`."""

from __future__ import annotations

from gossip.effects import Request, Response, TableSync
from gossip.messages import Member, NodeId, StreamMessage, WireMember, WireTable, decode_stream, encode_stream
from gossip.table import EMPTY, MemberSnapshot


def encode(message: Request | Response) -> bytes:
    """Encode a stream request or response as unencrypted bytes."""
    return encode_stream(_to_table(message) if isinstance(message, TableSync) else message)


def decode(plain: bytes) -> Request | Response:
    """Decode a stream request or response. Raises `MalformedGossipMessage`."""
    message: StreamMessage = decode_stream(plain)
    return _from_table(message) if isinstance(message, WireTable) else message


def _to_table(message: TableSync) -> WireTable:
    ages = message.snapshot.ages
    records = tuple(
        WireMember(
            row.node_id,
            row.state,
            row.incarnation,
            row.address,
            row.meta,
            row.instance,
            row.version,
            int(ages.get(row.node_id, 0.0)),
        )
        for row in message.snapshot
    )
    return WireTable(message.source, message.instance, records, message.push)


def _from_table(table: WireTable) -> TableSync:
    rows: dict[NodeId, Member | None] = {}
    ages: dict[NodeId, float] = {}
    for record in table.records:
        rows[record.node_id] = Member(
            record.node_id,
            record.state,
            record.incarnation,
            record.address,
            record.meta,
            record.instance,
            min(record.version, record.incarnation),
        )
        ages[record.node_id] = float(record.age_s)
    return TableSync(table.source, table.instance, MemberSnapshot(EMPTY, rows, ages), table.push)
