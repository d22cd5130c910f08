"""One replica of the state machine. Raft drives it on every voter, whether or not that leads.

It applies entries, assembles large batches from their parts, and flushes the state to both stores. The effects of each
batch go to a listener, which serves the `Leader` and this node's waiting clients.
"""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from node.coordinator.change_feed import ChangeFeed
from node.coordinator.clock import ClusterClock
from node.coordinator.run.apply import apply
from node.coordinator.settings import Settings
from node.coordinator.state.commands import Batch, BatchPart
from node.coordinator.state.effects import Effects, no_effects
from node.coordinator.state.feature_levels import CommandUnknown, LevelUnknown, check_level_supported
from node.coordinator.state.schema import Schema
from node.coordinator.state.store.copies import StoreCopy, begin_copy
from node.coordinator.state.store.sqlite import StoreDamaged
from node.coordinator.state.store.stores import Stores
from node.errors import ThaiyyalError, Unavailable
from node.system.beat import until_beat

OnApplied = Callable[[Batch[Any], Effects], None]

_POLL_INTERVAL_S: Final = 0.005
_IMPORTED_PAGES_MAX: Final = 8  # of about 1 MB each, before a flush starts early


class ApplyFailed(ThaiyyalError):
    """A committed entry raised an unexpected exception, which is the `__cause__`. The state is then unusable.

    `batches` has the entry's batches up to the failed one, with None for a part that completes no batch. `position`
    counts the commands of all of them, and is None if the exception came after the last command.
    """

    def __init__(self, index: int, batches: list[Batch[Any] | None], done: int, error: Exception) -> None:
        """Create the error. `done` is the number of commands in the last batch that were applied."""
        *earlier, failed = [batch.commands if batch is not None else [] for batch in batches]
        first = sum(map(len, earlier))
        self.index, self.batches = index, batches
        self.position = first + done if done < len(failed) else None
        if self.position is not None:
            what = f"command {self.position} ({type(failed[done]).__name__})"
        else:
            kinds = ", ".join(sorted({type(command).__name__ for command in failed}))
            what = f"the work after commands {first} to {first + done - 1} ({kinds})"
        # The exception's text may contain a tenant's data, so only the log has it.
        super().__init__(f"{what} of log entry {index} raised {type(error).__name__}")


class Replica:
    """Owns the state, and implements Raft's `StateMachine`."""

    def __init__(self, stores: Stores, clock: ClusterClock, settings: Settings, schema: Schema) -> None:
        """Load the state from the stores. This blocks for about a second per 100,000 awake executions."""
        self.schema = schema
        self._stores = stores
        self._clock = clock
        self._settings = settings
        self.state, self.applied_index, self._term = stores.load()
        self.feed = ChangeFeed(self.applied_index)
        self._parts: list[bytes] = []  # The parts of the large batch that is being assembled.
        self._parts_token = 0
        self._read_ahead: deque[tuple[bytes, Batch[Any] | BatchPart]] = deque(maxlen=settings.proposals_max)
        self._flush_requested = asyncio.Event()
        self._begin_wanted = False  # A flush is waiting for a large batch to complete.
        self._flush_started = asyncio.Event()
        self._last_flush_index = self.applied_index
        self._live_at_flush = len(self.state.executions)
        self._applying = self.applied_index
        self._vault = self.state.vault
        self._vault_revision = -1  # When `vault_index` was last computed.
        self._vault_index = 0
        self._swap = threading.Lock()  # Held briefly, to order the start of a flush against a snapshot swap.
        self._restoring = False
        self._flushers = 0
        self._is_consistent = (
            # False if an entry was only partly applied. Such a state matches no index, and is never written.
            True
        )
        self.follows_clock = True
        """Whether applied entries may advance this replica's clock. It is False on the leader, which sets
        their times.
        """
        self.on_applied: OnApplied = _ignore
        self.watchers: list[Callable[[Effects], None]] = []
        """Further listeners, with which a move notices the changes to a tenant's history."""
        self.on_listener_fault: Callable[[Exception], None] = _raise
        """Receives an exception of `on_applied` or a watcher. Listeners change no state, so applying continues."""
        self.on_restored: Callable[[], None] = _ignore_restore
        """Called from another thread after a snapshot has replaced the state."""
        self.dropped_total = 0

    # ---- Raft's StateMachine -------------------------------------------------------------------------------

    def apply(self, index: int, term: int, commands: Sequence[bytes]) -> list[object]:
        """Apply one entry. Returns the list of command results for each batch, or None for an incomplete one.

        Raises `ApplyFailed` for a bug. The entry is never skipped, because another replica may have applied it.
        """
        if term != self._term:
            self._term = term
            self._parts = []  # These came from a former leader, whose client got an unknown outcome.
        results: list[object] = []
        batches: list[Batch[Any] | None] = []
        self._is_consistent = False
        self._applying = index
        for data in commands:
            entry = self._decode(data, index)
            batch = entry if type(entry) is Batch else self._assemble(entry)  # type: ignore[arg-type]
            batches += (batch,)
            results.append(self._apply(batch, batches) if batch is not None else None)
        self.applied_index = index
        self._is_consistent = True
        if self._begin_wanted and not self._parts:
            self._begin_flush()
        return results

    @property
    def vault_index(self) -> int:
        """The log index from which a replica has the current vault and access rules, or 0 if there never were any."""
        vault, rights = self.state.vault, self.state.rights
        revision = vault.revision + rights.text_changes
        if vault is not self._vault or revision != self._vault_revision:
            self._vault, self._vault_revision = vault, revision
            has_any = vault.rows or rights.texts or revision or self._vault_index
            self._vault_index = max(self._applying, self.applied_index) if has_any else 0
        return self._vault_index

    def _apply(self, batch: Batch[Any], batches: list[Batch[Any] | None]) -> list[object]:
        fx = no_effects()
        try:
            apply(self.state, batch, fx=fx)
            if damage := self.state.executions.sleeping.damage:
                raise damage
            check_level_supported(self.state.level, self._settings.feature_level)
            self._store_effects(fx)
        except LevelUnknown, StoreDamaged, sqlite3.Error:
            raise
        except Exception as error:
            if damage := self.state.executions.sleeping.damage:
                raise damage from None
            raise ApplyFailed(self._applying, batches, len(fx.answers), error) from error
        if self.follows_clock:
            self._clock.not_before(self.state.now)
        for watcher in self.watchers:
            try:
                watcher(fx)
            except Exception as error:
                self.on_listener_fault(error)
        try:
            self.on_applied(batch, fx)
        except Exception as error:
            self.on_listener_fault(error)
        return fx.answers

    def _store_effects(self, fx: Effects) -> None:
        self.dropped_total += fx.dropped
        self.feed.record(self._applying, fx)
        if fx.finished:
            self._stores.add_ended(fx.finished)
            if self._stores.waiting >= self._settings.flush_rows_max:
                self._flush_requested.set()
        added = len(self.state.executions) - self._live_at_flush
        if added >= self._settings.flush_new_executions_max and not self._stores.big_bytes:
            self._flush_requested.set()
        if fx.moves and self._stores.add_recorded_events(fx.moves) >= self._settings.flush_moves_max:
            self._flush_requested.set()
        if fx.rewritten:
            self._stores.add_ended(fx.rewritten)
        if fx.audited:
            self._stores.add_audited(fx.audited)
        if fx.recorded:
            self._stores.add_recorded(fx.recorded)
        if fx.imported and self._stores.add_imported(fx.imported) >= _IMPORTED_PAGES_MAX:
            self._flush_requested.set()
        if fx.homes and self._stores.hold_reads(self._applying):
            self._flush_requested.set()

    def read_ahead(self, data: bytes) -> None:
        """Decode an entry that is about to be proposed, and cache it for `apply`. Raises if it cannot be decoded."""
        entry = self.schema.decode(data)
        if len(data) <= self._settings.entry_bytes_max:
            self._read_ahead.append((data, entry))

    def forget_read_ahead(self) -> None:
        """Clear the decoded entries, so that those never applied do not stay in memory. Others are decoded again."""
        self._read_ahead.clear()

    def _decode(self, data: bytes, index: int) -> Batch[Any] | BatchPart:
        """Decode an entry. Raises CommandUnknown, because skipping it would make this replica diverge."""
        while self._read_ahead:
            ahead, entry = self._read_ahead[0]
            if ahead != data and len(self._read_ahead) == 1:
                break  # It may match the next entry.
            self._read_ahead.popleft()
            if ahead == data:
                return entry
        try:
            return self.schema.decode(data)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise CommandUnknown(
                f"log entry {index} contains data that this version does not understand ({error}): start the version "
                "that wrote it, or a newer one; no part of the entry was applied"
            ) from error

    def _assemble(self, part: BatchPart) -> Batch[Any] | None:
        """Add a part, and return the batch once it is complete.

        A leader sends one large batch at a time, so a first part discards any incomplete batch.
        """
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
        """Return the last log index that the stores contain. See `raft.StateMachine`."""
        return self._stores.durable_index

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        """Return a snapshot's log index and its chunks. See `raft.StateMachine`."""
        return self._stores.begin_snapshot()

    def restore(self, index: int, term: int, chunks: Iterable[bytes]) -> None:
        """Replace the state with a snapshot. This is called from another thread. See `raft.StateMachine`."""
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
        """Start a copy that includes everything acknowledged before the call. `run_flushes` must be running."""
        return await begin_copy(self._stores, self.applied_index, self._flush_requested.set)

    # ---- Flushing ------------------------------------------------------------------------------------------

    async def run_flushes(self) -> None:
        """Flush every `flush_interval_s`, until an error occurs.

        The interval grows after large executions were written, and a flush starts early when many executions have
        started or ended.
        """
        settings = self._settings
        while True:
            pause_s = self._stores.big_bytes / settings.flush_big_bytes_per_s
            pause_s = max(settings.flush_interval_s, min(pause_s, settings.flush_interval_s_max))
            if self.applied_index == self._last_flush_index and not self._stores.big_bytes:
                await until_beat(pause_s, unless=self._flush_requested)
            else:  # Avoid the shared tick, or all voters would flush at once.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._flush_requested.wait()
            await self.flush()
            if self._stores.low_space is not None:
                await self._stores.recheck_space()
            if damage := self.state.executions.sleeping.damage:  # A read outside `apply` has failed.
                raise damage

    async def flush(self) -> None:
        """Write the state to the stores. Returns at once if they are current or another flush is running.

        If a caller is cancelled, the next call completes its flush.
        """
        self._flush_requested.clear()
        is_unfinished = self._stores.is_flushing
        is_current = self.applied_index == self._last_flush_index and not self.state.changed
        if not self._is_consistent or (self._flushers if is_unfinished else is_current):
            return
        self._flushers += 1
        try:
            if is_unfinished:
                pass
            elif self._parts:
                self._flush_started.clear()
                self._begin_wanted = True
                await self._flush_started.wait()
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
        """Wait until the stores contain everything that is applied now. Raises Unavailable after `wait_s`.

        This is safe to cancel, because `run_flushes` does the work.
        """
        target = self.applied_index
        try:
            async with asyncio.timeout(wait_s):
                while self._stores.durable_index < target:
                    self._flush_requested.set()
                    await asyncio.sleep(_POLL_INTERVAL_S)
        except TimeoutError:
            raise Unavailable(
                f"the stores could not be written up to entry {target} within {wait_s:g} s "
                f"({self._stores.problem or 'they are slow'}); check the disk, then try again"
            ) from None

    def _begin_flush(self) -> None:
        self._begin_wanted = False
        with self._swap:
            if not self._restoring:
                self._last_flush_index = self.applied_index
                self._live_at_flush = len(self.state.executions)
                self._stores.begin(self.state, self.applied_index, self._term)
        self._flush_started.set()


def _ignore(batch: Batch[Any], fx: Effects) -> None:
    """Do nothing. This is the listener while the log is being replayed."""


def _raise(error: Exception) -> None:
    """Raise the error. This is the default outside a node, where nothing could recover from it."""
    raise error


def _ignore_restore() -> None:
    """Do nothing. This is the listener while the log is being opened."""
