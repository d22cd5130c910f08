"""The table of the audit records that tenants have brought from other partitions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

BlockKey = tuple[str, int, int]  # (tenant, epoch, after)


class AuditBlock(Struct, frozen=True, array_like=True):
    """A tenant's records among the numbers `after` + 1 to `last` of the chain that it left in the move `epoch`."""

    epoch: int
    chain: str  # the chain's ID, as in seals
    after: int
    last: int
    hash: bytes  # of that chain at `last`; empty if that record no longer exists
    since: int  # the time of the first record, in milliseconds
    until: int
    count: int
    payload: bytes  # the compressed texts, oldest first; empty without records
    is_final: bool  # the last block of its move


class AuditBlocks(Rows[BlockKey, AuditBlock]):
    """The blocks of all tenants. Each one refers to its payload."""

    __slots__ = ()

    def payloads_of(self, row: AuditBlock) -> Iterable[bytes]:
        return [row.payload] if row.payload else []

    def of_tenant(self, tenant: str, epoch: int | None = None) -> list[AuditBlock]:
        """Return the blocks of a tenant, or of one of its moves, oldest first."""
        return [
            self[key] for key in sorted(key for key in self if key[0] == tenant and epoch in (None, key[1]))
        ]


AUDIT_BLOCKS: Final = Table(
    "moved_audit", "tenant TEXT, epoch INTEGER, after_number INTEGER, row BLOB", AuditBlocks, home="tenant"
)


class AddAuditBlock(Command, frozen=True, tag=576):
    """Add the next block of a move. Its audit record ties the block's content to this partition's chain."""

    tenant: str
    block: AuditBlock

    def apply(self, context: ApplyContext) -> None:
        blocks, block, payloads = AUDIT_BLOCKS.of(context.state), self.block, context.state.payloads
        earlier = blocks.of_tenant(self.tenant, block.epoch)
        if earlier and (earlier[-1].is_final or earlier[-1].last != block.after):
            raise Refusal("conflict", "these audit records do not follow those that have arrived")
        row = payloads.rows.get(block.payload)
        if block.payload and (row is None or not row.stored or row.tenant != self.tenant):
            raise Refusal("conflict", "the payload of these audit records is not stored")
        blocks[self.tenant, block.epoch, block.after] = block
        payloads.load_references(blocks.payloads_of(block))

    def audit_description(self) -> AuditDescription | None:
        block = self.block
        about = f"{block.count} of records {block.after + 1}-{block.last} of chain {block.chain}"
        about += f", hash {block.hash.hex()}"
        return AuditDescription("receiveAuditRecords", block.payload.hex(), about) if block.count else None


class DropAuditBlock(InternalCommand, frozen=True, tag=577):
    """Delete a block whose records have expired."""

    tenant: str
    epoch: int
    after: int

    def apply(self, context: ApplyContext) -> None:
        blocks = AUDIT_BLOCKS.of(context.state)
        if (block := blocks.drop((self.tenant, self.epoch, self.after))) is not None:
            context.state.payloads.release(blocks.payloads_of(block), 0.0)
