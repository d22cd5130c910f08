"""Lets a stream send the records that its tenant made in an earlier partition."""

from __future__ import annotations

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.audit import ChainPosition
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.moves.state import AuditBlock
from node.features.audit.storage.reader import AuditRecordRange
from node.features.audit.streams.formatter import parse_record_number
from node.features.audit.streams.source import AuditStreamSource


class MovedRecordSource(AuditStreamSource):
    """Reads all blocks of one move, with the numbers of the chain that they come from."""

    def __init__(self, leader: Coordinator, tenant: str, blocks: list[AuditBlock]) -> None:
        super().__init__(leader)
        self._tenant = tenant
        self._blocks = blocks

    @property
    def head_number(self) -> int:
        return self._blocks[-1].last

    async def head(self) -> ChainPosition:
        return ChainPosition(self._blocks[-1].last, self._blocks[-1].hash)

    async def read(self, after: int, up_to: int) -> AuditRecordRange:
        """Return the tenant's records in a range, from one block. A position inside a block has no hash."""
        block = next((each for each in self._blocks if each.last > after), self._blocks[-1])
        start = max(after, block.after)
        end = max(start, min(up_to, block.last))
        texts = await self._leader.singleton(MovedRecords).texts(self._tenant, block)
        return AuditRecordRange(
            ChainPosition(start, b""),
            [text for text in texts if start < parse_record_number(text) <= end],
            ChainPosition(end, block.hash if end == block.last else b""),
        )
