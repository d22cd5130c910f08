"""One replica of the state machine: what raft drives, on every voter, leading or not.

Applies entries, puts big batches together from their parts, keeps both stores up with the state. What a batch asks for
is handed to a listener (the leader's shell, and the waiting clients of this node).
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from node.beat import until_beat
from node.coordinator.change_feed import ChangeFeed
from node.coordinator.clock import ClusterClock
from node.coordinator.run.apply import apply
from node.coordinator.run.commands import CORE
from node.coordinator.settings import Settings
from node.coordinator.state.commands import Batch, BatchPart
from node.coordinator.state.effects import Effects
from node.coordinator.state.feature_levels import CommandUnknown, check_level_supported
from node.coordinator.state.schema import Schema
from node.coordinator.state.store.copies import StoreCopy, begin_copy
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable

OnApplied = Callable[[Batch[Any], Effects], None]

_POLL_INTERVAL_S: Final = 0.005


class Replica:
    """Owner of the state. Implements raft's StateMachine."""

    def __init__(
        self, stores: Stores, clock: ClusterClock, settings: Settings, schema: Schema = CORE
    ) -> None:
        """Loads the state from the stores: blocks for about a second per 100,000 live executions."""
        self.schema = schema
        self._stores = stores
        self._clock = clock
        self._settings = settings
        self.state, self.applied_index, self._term = stores.load()
        self.feed = ChangeFeed(self.applied_index)
        self._parts: list[bytes] = []  # of the one big batch under way
        self._parts_token = 0
        self._read_ahead: deque[tuple[bytes, Batch[Any] | BatchPart]] = deque(maxlen=settings.proposals_max)
        self._flush_requested = asyncio.Event()
        self._begin_wanted = False  # by a flush that waits for the end of a big batch
        self._flush_begun = asyncio.Event()
        self._last_flush_index = self.applied_index
        self._applying = self.applied_index
        self._vault = self.state.vault
        self._vault_revision = -1  # at the last look
        self._vault_index = 0
        self._swap = threading.Lock()  # short: between a flush that begins and a snapshot that takes effect
        self._restoring = False
        self._flushers = 0
        self._is_consistent = (
            True  # no entry has stopped in the middle: then the state is of no index, and is never written
        )
        self.follows_clock = True
        """Entries may be ahead of this replica's clock. Not while it leads: their time is its own."""
        self.on_applied: OnApplied = _ignore
        self.on_restored: Callable[[], None] = _ignore_restore
        """*(thread)* The state was replaced by a snapshot."""
        self.dropped_total = 0

    # ---- raft's StateMachine ----------------------------------------------------------------------------------

    def apply(self, index: int, term: int, commands: Sequence[bytes]) -> list[object]:
        """Apply one entry. The result of a command is the list of its answers, None for a part."""
        if term != self._term:
            self._term = term
            self._parts = []  # of a leader that is gone; its client was told that the outcome is unknown
        results: list[object] = []
        self._is_consistent = False
        self._applying = index
        for data in commands:
            entry = self._decode(data, index)
            batch = entry if type(entry) is Batch else self._assemble(entry)  # type: ignore[arg-type]
            results.append(self._apply(batch) if batch is not None else None)
        self.applied_index = index
        self._is_consistent = True
        if self._begin_wanted and not self._parts:
            self._begin_flush()
        return results

    @property
    def vault_index(self) -> int:
        """Who has applied this entry has the vault and the access rules as they are here; 0: there never were any."""
        vault, rights = self.state.vault, self.state.rights
        revision = vault.revision + rights.text_changes
        if vault is not self._vault or revision != self._vault_revision:
            self._vault, self._vault_revision = vault, revision
            has_any = vault.rows or rights.texts or revision or self._vault_index
            self._vault_index = max(self._applying, self.applied_index) if has_any else 0
        return self._vault_index

    def _apply(self, batch: Batch[Any]) -> list[object]:
        fx = apply(self.state, batch)
        check_level_supported(self.state.level, self._settings.feature_level)
        self.dropped_total += fx.dropped
        self.feed.record(self._applying, fx)
        if fx.finished:
            self._stores.add_ended(fx.finished)
            if self._stores.waiting >= self._settings.flush_rows_max:
                self._flush_requested.set()
        if fx.moves and self._stores.add_recorded_events(fx.moves) >= self._settings.flush_moves_max:
            self._flush_requested.set()
        if fx.rewritten:
            self._stores.add_ended(fx.rewritten)
        if fx.audited:
            self._stores.add_audited(fx.audited)
        if fx.recorded:
            self._stores.add_recorded(fx.recorded)
        if self.follows_clock:
            self._clock.not_before(self.state.now)
        self.on_applied(batch, fx)
        return fx.answers

    def read_ahead(self, data: bytes) -> None:
        """Decode what is about to be proposed here, and keep it for `apply`. Raises for what no replica could read."""
        entry = self.schema.decode(data)
        if len(data) <= self._settings.entry_bytes_max:
            self._read_ahead.append((data, entry))

    def forget_read_ahead(self) -> None:
        """What was proposed and never applied would stay in memory; the rest is decoded once more."""
        self._read_ahead.clear()

    def _decode(self, data: bytes, index: int) -> Batch[Any] | BatchPart:
        """Raises CommandUnknown: to go on without it would make another state than the others have."""
        while self._read_ahead:
            ahead, entry = self._read_ahead[0]
            if ahead != data and len(self._read_ahead) == 1:
                break  # it may be the next one
            self._read_ahead.popleft()
            if ahead == data:
                return entry
        try:
            return self.schema.decode(data)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise CommandUnknown(
                f"entry {index} of the log has what this version does not know ({error}): start the version that wrote "
                "it, or a newer one; nothing of the entry was kept"
            ) from error

    def _assemble(self, part: BatchPart) -> Batch[Any] | None:
        """A leader sends one big batch at a time: a first part ends whatever was under way."""
        if part.index == 0:
            self._parts = [part.chunk]
            self._parts_token = part.token
        elif part.token == self._parts_token and part.index == len(self._parts):
            self._parts.append(part.chunk)
        else:
            return None
        if len(self._parts) < part.total:
            return None
        data = b"".join(self._parts)
        self._parts = []
        batch = self._decode(data, self.applied_index + 1)
        assert type(batch) is Batch, "parts hold a batch"
        return batch

    def durable_index(self) -> int:
        """See raft.StateMachine."""
        return self._stores.durable_index

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        """See raft.StateMachine."""
        return self._stores.begin_snapshot()

    def restore(self, index: int, term: int, chunks: Iterable[bytes]) -> None:
        """*(thread)* See raft.StateMachine."""
        with self._swap:
            self._restoring = True
        try:
            state, installed = self._stores.install(index, chunks)
            state.payloads.inherit_deletions(self.state.payloads)
            with self._swap:
                self.feed = ChangeFeed(installed)
                self.state, self.applied_index, self._term, self._parts = state, installed, term, []
        finally:
            self._restoring = False
        self.on_restored()

    async def begin_copy(self) -> StoreCopy:
        """A copy of everything that was acknowledged before the call, at least. Needs `run_flushes` running."""
        return await begin_copy(self._stores, self.applied_index, self._flush_requested.set)

    # ---- flushing ---------------------------------------------------------------------------------------------

    async def run_flushes(self) -> None:
        """Flush every `flush_interval_s`, later when big executions were written, or when much has ended. Ends only
        with an error."""
        settings = self._settings
        while True:
            pause_s = self._stores.big_bytes / settings.flush_big_bytes_per_s
            pause_s = max(settings.flush_interval_s, min(pause_s, settings.flush_interval_s_max))
            if self.applied_index == self._last_flush_index and not self._stores.big_bytes:
                await until_beat(pause_s, unless=self._flush_requested)
            else:  # not on the beat: all voters would be busy with it at once
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._flush_requested.wait()
            await self.flush()

    async def flush(self) -> None:
        """Bring the stores up to the state. Returns at once when they are, or when a flush is under way. One whose
        caller was cancelled is finished by the next."""
        self._flush_requested.clear()
        is_unfinished = self._stores.is_flushing
        if not self._is_consistent or (
            self._flushers if is_unfinished else self.applied_index == self._last_flush_index
        ):
            return
        self._flushers += 1
        try:
            if is_unfinished:
                pass
            elif self._parts:
                self._flush_begun.clear()
                self._begin_wanted = True
                await self._flush_begun.wait()
            else:
                self._begin_flush()
            await self._stores.finish(self.state)
        except asyncio.CancelledError:
            self._flush_requested.set()
            raise
        finally:
            self._flushers -= 1
        if is_unfinished:
            await self.flush()

    async def wait_durable(self, wait_s: float) -> None:
        """Until the stores have what is applied now. `run_flushes` does the work, so this may be cancelled. Raises
        Unavailable."""
        target = self.applied_index
        try:
            async with asyncio.timeout(wait_s):
                while self._stores.durable_index < target:
                    self._flush_requested.set()
                    await asyncio.sleep(_POLL_INTERVAL_S)
        except TimeoutError:
            raise Unavailable(
                f"the stores could not be written up to entry {target} within {wait_s:g} s "
                f"({self._stores.problem or 'they are slow'}); look at the disk, then try again"
            ) from None

    def _begin_flush(self) -> None:
        self._begin_wanted = False
        with self._swap:
            if not self._restoring:
                self._last_flush_index = self.applied_index
                self._stores.begin(self.state, self.applied_index, self._term)
        self._flush_begun.set()


def _ignore(batch: Batch[Any], fx: Effects) -> None:
    """Nobody listens yet: the log is being replayed."""


def _ignore_restore() -> None:
    """Nobody listens yet: the log is being opened."""
