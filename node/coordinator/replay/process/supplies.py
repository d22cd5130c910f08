"""What a process may have of the leader for one job: of that job's tenant, and as its caller may see it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.leader.unlocking import Unlocked, unlock
from node.coordinator.replay.process import limits
from node.coordinator.replay.process import messages as m
from node.coordinator.state.state import Execution, encode_execution
from node.coordinator.state.tables import encode
from node.errors import NotFound, TooLarge
from node.values.marked import ROW_BYTES, Lock
from node.worker.settings import language_settings_to_plain
from workflow.messages import ControlPlan
from workflow.steps.base import Settings, StepType

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

Supplied = tuple[Any, Sequence[Struct]]
"""What is given, and its pieces."""


def _no_payload(name: bytes, tenant: str) -> AsyncIterator[bytes]:
    raise NotFound("no payloads are kept here")


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What a node has beside its coordinator. `keys`: by tenant; `payload`: the chunks, by hash and tenant."""

    keys: Callable[[str], m.Keys] = lambda tenant: m.Keys()
    payload: Callable[[bytes, str], AsyncIterator[bytes]] = _no_payload
    python_steps: Mapping[str, StepType] = field(default_factory=dict)
    language: Settings = field(default_factory=Settings)


class Supplies:
    """For one job, in a task that works for its caller."""

    def __init__(
        self, coordinator: Coordinator, around: Surroundings, x: Execution, plan: ControlPlan
    ) -> None:
        """`x`: the job's execution, as it was found for the caller."""
        self._c = coordinator
        self._around = around
        self._found = x, plan
        self._tenant = x.tenant
        self._fetched = 0
        self.on_record: set[tuple[bytes, str]] = set()
        """(row, class) of what the caller is recorded to have seen."""

    async def of(self, want: m.Want) -> Supplied:
        """Raises errors of node/errors.py."""
        if isinstance(want, m.WantSource):
            return await self._source(want)
        if isinstance(want, m.WantLanguage):
            return self._language(want), ()
        if isinstance(want, m.WantKeys):
            return self._around.keys(self._tenant), ()
        if isinstance(want, m.WantUnlocked):
            return await self._unlocked(want.locks, self._tenant), ()
        self._fetched += want.size
        if self._fetched > limits.fetched_bytes_max:
            raise TooLarge(
                f"this needs over {limits.fetched_bytes_max} bytes of big values (fetched_bytes_max)"
            )
        return None, [m.Chunk(chunk) async for chunk in self._around.payload(want.hash, self._tenant)]

    async def _source(self, want: m.WantSource) -> Supplied:
        stores = self._c.stores
        x, plan = self._found if want.id == self._found[0].id else await self._c.live_or_ended(want.id)
        is_kept = x.recording != 0 and (want.has is None or await stores.has_recording(x.recording))
        if not x.status:  # it may have moved meanwhile; from here to its record nothing waits
            x, plan = await self._c.live_or_ended(want.id)
        record = encode_execution(x) if x.status else b""
        stamp = m.Stamp(
            x.recording if is_kept else 0,
            x.plan,
            tuple(x.key_rows or ()),
            crc32(record) if x.status else None,
            (x.moves, len(x.journal)),
        )
        if want.has is not None and is_kept:
            has = replace(want.has, progress=stamp.progress) if want.may_lag else want.has
            if has == stamp:
                return None, ()
        record, recording, moves = record or encode_execution(x), x.recording, x.moves
        parts = await stores.recording(recording, moves=moves) if recording else []
        if want.has is None and not parts:
            stamp = replace(stamp, recording=0)
        try:
            payload = await self._c.fetch_plan(stamp.plan)
        except NotFound:
            payload = b""
        return m.Head(stamp, record, encode(plan), payload), parts

    def _language(self, want: m.WantLanguage) -> m.Language:
        shelf = self._c.state.packages.shelf
        return m.Language(
            language_settings_to_plain(self._around.language),
            {name: (each.effect, each.parameters) for name, each in self._around.python_steps.items()},
            [shelf[pin] for pin in want.pins if pin in shelf],
        )

    async def _unlocked(self, locks: list[Lock], tenant: str) -> Unlocked:
        reads = {lock: {(lock.row[:ROW_BYTES], name) for name in lock.classes} for lock in locks}
        unlocked = await unlock(
            self._c, tenant, locks, {lock for lock in locks if reads[lock] <= self.on_record}
        )
        for lock, why in zip(locks, unlocked.whys, strict=True):
            if why is None:
                self.on_record |= reads[lock]
        return unlocked
