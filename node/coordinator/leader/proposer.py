"""Batches the leader's pending commands into log entries, and delivers the results to their waiters."""

from __future__ import annotations

import asyncio
import logging
import random
from collections import deque
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final, Protocol

import msgspec

from node.authorization.caller import Caller, LoggedCaller
from node.coordinator.clock import ClusterClock
from node.coordinator.loop_share import SLICE_UNITS, LoopShare
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import (
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RequestInvalid,
    StorageFull,
    ThaiyyalError,
    TooLarge,
    Unavailable,
)
from raft import errors as raft_errors

log = logging.getLogger(__name__)

_COMMAND_BYTES: Final = 150  # Estimated size of a command without its values.
_CALLER_BYTES: Final = 150
_SLOWER_SHARE: Final = 0.02
"""The weight of a slower commit in the estimate. It is low, because most slow commits only waited for this process."""
_ENCODING_ERRORS: Final = (ValueError, TypeError, OverflowError, msgspec.MsgspecError)
"""The errors raised for a command that cannot be encoded, or cannot be decoded again."""


class ProposalLog(Protocol):
    """The part of Raft that the leader uses."""

    def propose_nowait(self, command: bytes) -> asyncio.Future[Any]:
        """Return a future that completes when the entry is applied, or fails with an error from `raft.errors`."""
        ...


class Waiter(Protocol):
    """A recipient of a command's result."""

    def answer(self, slot: int, answer: CommandResponse) -> None:
        """Receive the result of an applied command. This runs inside apply, so it should only record the result."""
        ...

    def fail(self, slot: int, error: ThaiyyalError) -> None:
        """Receive the error of a command that was not applied, or whose outcome is unknown."""
        ...


class CommitReceipt:
    """Calls back once all commands submitted with it have been applied or no longer need a commit.

    If this node loses the leadership first, the outcome is unknown and the callback never runs.
    """

    __slots__ = ("_on_done", "_pending")

    def __init__(self, on_done: Callable[[], None]) -> None:
        """Store the callback. It runs inside apply or `settle`, so it should only record the outcome."""
        self._pending = 1  # The creator calls `settle` after submitting everything.
        self._on_done = on_done

    def add(self) -> None:
        """Count one more pending command."""
        self._pending += 1

    def settle(self) -> None:
        """Count one command as done, and run the callback if it was the last."""
        self._pending -= 1
        if not self._pending:
            self._on_done()


class InboxItem(msgspec.Struct, gc=False):
    """A command in the inbox. `first` is placed before it in the same batch."""

    command: c.Command
    size: int
    first: c.Command | None = None
    waiter: Waiter | None = None
    slot: int = 0
    receipt: CommitReceipt | None = None
    caller: LoggedCaller | None = None
    guard: c.ClaimChangeRequest | None = None  # Placed directly before the command.


def to_client_error(error: BaseException) -> ThaiyyalError:
    """Convert a Raft error to the error that API clients receive."""
    text = str(error)
    if isinstance(error, raft_errors.NotLeader):
        return NotLeader(text, leader_id=error.leader_id)
    if isinstance(error, raft_errors.Overloaded):
        return Overloaded(text, limit=error.limit, retry_after_s=error.retry_after_s)
    if isinstance(error, raft_errors.StorageFull):
        return StorageFull(text)
    if isinstance(error, raft_errors.CommandTooLarge):
        return TooLarge(text)
    if isinstance(error, raft_errors.RaftError) and error.definite:
        return Unavailable(text)
    return OutcomeUnknown(text or "the request was interrupted; it may or may not have taken effect")


class Proposer:
    """Owns the inbox and the proposals in flight. It is open while this node leads."""

    def __init__(
        self,
        settings: Settings,
        clock: ClusterClock,
        rng: random.Random,
        later: Callable[[float, Callable[[], None]], object],
        decode: Callable[[bytes], object],
    ) -> None:
        """Create a closed proposer. `decode` must read an entry as the replicas do, and raise if they could not."""
        self._decode = decode
        self._settings = settings
        self.on_caller: Callable[[Caller], None] = lambda caller: None
        """Called before each command that is submitted for a caller."""
        self.loop_share = LoopShare(clock=asyncio.get_running_loop().time)
        """The partition's share of the event loop. A batch is no larger than one of its slices."""
        self._clock = clock
        self._rng = rng
        self._later = later
        self._loop = asyncio.get_running_loop()
        self._log: ProposalLog | None = None
        self._inbox: deque[InboxItem] = deque()
        self._big: deque[InboxItem] = deque()  # Commands that are larger than one entry.
        self.inbox_bytes = 0
        """The approximate size of the commands that wait for their batch."""
        self._failed: list[InboxItem] = []  # Internal commands of a failed batch, to be retried soon.
        self._delayed: dict[AttemptKey, InboxItem] = {}  # Results that wait for an early turn, by its key.
        self._sent: dict[int, list[InboxItem]] = {}  # The items of each batch in flight, by token.
        # Batches that span several entries. The first is being sent.
        self._parts: deque[_MultipartSender] = deque()
        self._next_token = rng.getrandbits(56) << 6
        self._pump_scheduled = False
        self._timed = (-1, 0.0)  # Token and proposal time of the batch being timed.
        self._commit_s = 0.0  # Disk and network latency: near the minimum of recent commits.
        self.way_s = 0.0
        """The round-trip time of a commit to distant voters, or 0.0 if a majority is nearby."""
        self._far: dict[int, tuple[int, int]] = {}  # (bytes, requests) of each such batch, by token.
        self.far_requests = 0
        """Client commands in batches on their way to distant voters. Neither the inbox nor the state counts them."""
        self._gap_ends_at = 0.0
        self._waits_for_gap = False
        self.relief_s: Callable[[], float | None] = _no_successor
        """Returns the seconds until a voter with free disk space takes over if this disk is full, or None
        if not soon.
        """
        self.proposals_total = 0
        self.commands_total = 0

    def open(self, journal: ProposalLog) -> None:
        """Start proposing to the log, because this node has become the leader."""
        self._log = journal
        self._clear()

    def close(self) -> None:
        """Stop proposing, and fail the waiters of unsent commands with NotLeader."""
        self._log = None
        error = NotLeader("this node is no longer the leader; nothing was accepted")
        for item in (*self._inbox, *self._big):
            if item.waiter is not None:
                item.waiter.fail(item.slot, error)
        in_parts = list(self._parts)
        self._clear()
        for batch in in_parts:
            batch.stop()

    def _clear(self) -> None:
        self._inbox.clear()
        self._big.clear()
        self._failed.clear()
        self._delayed.clear()
        self.inbox_bytes = 0
        self._parts.clear()
        self._waits_for_gap = False  # A leadership change cancels its timer.

    @property
    def inbox_commands(self) -> int:
        """Commands waiting for their batch."""
        return len(self._inbox) + len(self._big) + len(self._failed)

    @property
    def commands_pending(self) -> int:
        """The number of commands that are not applied yet."""
        return self.inbox_commands + len(self._delayed) + sum(map(len, self._sent.values()))

    def submit(
        self,
        command: c.Command,
        *,
        size: int = 0,
        first: c.Command | None = None,
        waiter: Waiter | None = None,
        slot: int = 0,
        receipt: CommitReceipt | None = None,
        caller: Caller | None = None,
    ) -> None:
        """Queue a command for the next batch.

        `size` is the size of its values in bytes, and `caller` is recorded in the audit log. A command without a waiter
        is retried until it is in the log or this node loses the leadership. Its `receipt` is settled once it is
        applied.
        """
        if self._log is None:
            if waiter is not None:
                waiter.fail(slot, NotLeader("this node is not the leader; nothing was accepted"))
            return
        guard, known = None, None
        if caller is not None:
            # Unaudited commands only prepare the change.
            if caller.change_request and command.audit_description() is not None:
                guard = c.ClaimChangeRequest(
                    caller.tenant, caller.change_request, caller.change_request_attempt
                )
            if not isinstance(command, c.Signal):  # The groups of an approver are never stored.
                self.on_caller(caller)
            known = caller.as_logged()
            size += _CALLER_BYTES
        size += _COMMAND_BYTES
        item = InboxItem(command, size, first, waiter, slot, receipt, known, guard)
        if receipt is not None:
            receipt.add()
        self.inbox_bytes += item.size
        if item.size > self._settings.entry_bytes_max:
            self._big.append(item)
        else:
            self._inbox.append(item)
        if not self._pump_scheduled:
            self.schedule()

    def delay(self, key: AttemptKey, report: c.Completed, size: int, receipt: CommitReceipt | None) -> None:
        """Accept a report that is pending like any other, but is proposed only after `release`."""
        self._delayed[key] = InboxItem(report, size, receipt=receipt)
        if receipt is not None:
            receipt.add()

    def release(self, key: AttemptKey) -> None:
        """Queue a delayed report for the next batch."""
        item = self._delayed.pop(key)
        self.submit(item.command, size=item.size, receipt=item.receipt)
        if item.receipt is not None:
            item.receipt.settle()

    def schedule(self) -> None:
        """Propose the pending commands in the next iteration of the event loop."""
        if not self._pump_scheduled and self._log is not None:
            self._pump_scheduled = True
            self._loop.call_soon(self._pump)

    def _pump(self) -> None:
        """Propose the pending commands, up to the limit of proposals in flight."""
        self._pump_scheduled = False
        settings = self._settings
        in_flight_max = 1 if self._commit_s < settings.quick_commit_s else settings.proposals_max
        commands_max = settings.entry_commands_max
        if len(self._inbox) > SLICE_UNITS and self.loop_share.is_shared:
            commands_max = min(commands_max, self.loop_share.slice_units)
        elif in_flight_max == 1 and not self.way_s:  # A limit would cost throughput if commits were slow.
            commands_max = min(commands_max, settings.quick_commands_max)
        if self.way_s > settings.quick_commit_s:
            in_flight_max = self._far_window(commands_max)
        while (
            self._log is not None
            and self._inbox
            and len(self._sent) - len(self._parts) < in_flight_max
            and len(self._parts) < settings.proposals_max  # Otherwise they pile up outside any limit.
        ):
            if self.inbox_bytes <= settings.entry_bytes_max and len(self._inbox) <= commands_max:
                items = [*self._inbox]
                self._inbox.clear()
            else:
                items = self._take_batch(commands_max)
            self._propose(items)
        if self._log is not None and self._big and not self._parts:
            self._propose([self._big.popleft()])

    def _far_window(self, commands_max: int) -> int:
        """Return how many proposals may be in flight when commits need distant voters.

        Full batches go at once, and one more after each pacing gap. Without pacing, a burst would use up the window,
        and later commands would wait for a whole round trip.
        """
        settings, now = self._settings, self._loop.time()
        in_flight = len(self._sent) - len(self._parts)
        more = max(self.inbox_bytes // settings.entry_bytes_max, len(self._inbox) // commands_max)
        if self._inbox and (now >= self._gap_ends_at or in_flight < settings.proposals_max):
            self._gap_ends_at = now + max(settings.far_gap_s, 2 * self.way_s / settings.far_proposals_max)
            more += 1
        elif self._inbox and not self._waits_for_gap:
            self._waits_for_gap = True
            self._later(self._gap_ends_at - now, self._end_gap)
        free_bytes = settings.far_bytes_max - sum([size for size, _ in self._far.values()])
        fitting = free_bytes // settings.entry_bytes_max
        return min(in_flight + min(more, fitting), settings.far_proposals_max)

    def _end_gap(self) -> None:
        self._waits_for_gap, self._gap_ends_at = False, 0.0
        self.schedule()

    def _take_batch(self, commands_max: int) -> list[InboxItem]:
        """Remove and return as many inbox items as fit in one entry, but at least one."""
        items = [self._inbox.popleft()]
        size = items[0].size
        while self._inbox and len(items) < commands_max:
            size += self._inbox[0].size
            if size > self._settings.entry_bytes_max:
                break
            items.append(self._inbox.popleft())
        return items

    def _propose(self, items: list[InboxItem]) -> None:
        self.inbox_bytes -= sum([item.size for item in items])
        token = self._next_token
        self._next_token += 1
        now, chance = self._clock.now(), self._rng.random()
        try:
            commands, data = self._encode_batch(now, chance, token, items)
        except _ENCODING_ERRORS:  # One bad command must not fail the others.
            items = [item for item in items if self._is_encodable(item)]
            if not items:
                return
            commands, data = self._encode_batch(now, chance, token, items)
        self._sent[token] = items
        self.proposals_total += 1
        self.commands_total += len(commands)
        # Sizes are estimates, and entries have slack.
        if len(data) <= self._settings.entry_bytes_max * 17 // 16:
            if self._timed[0] not in self._sent:
                self._timed = (token, self._loop.time())
            if self.way_s:
                requests = sum([item.waiter is not None for item in items])
                self._far[token] = (len(data), requests)
                self.far_requests += requests
            self._send(token, data)
        else:
            self._parts.append(
                _MultipartSender(self, token, data, self._settings.entry_bytes_max, self._settings.parts_max)
            )
            if len(self._parts) == 1:
                self._parts[0].start()

    def _encode_batch(
        self, now: float, chance: float, token: int, items: Iterable[InboxItem]
    ) -> tuple[list[c.Command], bytes]:
        """Encode a batch, and verify that it can be decoded. Raises one of `_ENCODING_ERRORS`.

        Encoding does not check types, and a committed entry that cannot be decoded would stop every replica.
        """
        commands: list[c.Command] = []
        callers: list[tuple[int, LoggedCaller]] = []
        for item in items:
            if item.first is not None:
                commands.append(item.first)
            if item.guard is not None:
                commands.append(item.guard)
            if item.caller is not None:
                callers.append((len(commands), item.caller))
            commands.append(item.command)
        data = c.encode(c.Batch(now, chance, token, commands, callers))
        self._decode(data)
        return commands, data

    def _is_encodable(self, item: InboxItem) -> bool:
        """Return whether the item can be logged. If not, fail its request, or record a report as a lost attempt."""
        try:
            self._encode_batch(0.0, 0.0, 0, [item])
        except _ENCODING_ERRORS as error:
            command = item.command
            log.error(
                "a command cannot be written to the log",
                extra={
                    "event": "coordinator.unencodable",
                    "command": type(command).__name__,
                    "error": str(error),
                },
            )
            if item.waiter is not None:
                text = f"the request has a value that cannot be stored: {error}"
                item.waiter.fail(item.slot, RequestInvalid(text))
            elif isinstance(command, c.Completed | c.Lost):
                key = (command.id, command.segment, command.path, command.attempt)
                lost = c.Lost(*key, "result_invalid", "its report cannot be stored", True)
                self.submit(lost, receipt=item.receipt)
            if item.receipt is not None:
                item.receipt.settle()
            return False
        return True

    def _end_of_parts(self, token: int) -> None:
        """Start the next multipart batch if this was the current one. Replicas assemble only one at a time."""
        if self._parts and self._parts[0].token == token:
            self._parts.popleft()
            if self._parts:
                self._loop.call_soon(self._parts[0].start)

    def _send(self, token: int, data: bytes) -> None:
        assert self._log is not None, "only a leader proposes"
        try:
            future = self._log.propose_nowait(data)
        except raft_errors.RaftError as error:
            self.proposal_failed(token, error)
            return
        future.add_done_callback(lambda done: self._on_proposal_done(token, done))

    def propose_part(self, data: bytes) -> asyncio.Future[Any]:
        """Propose one part for `_MultipartSender`. Raises RaftError."""
        if self._log is None:
            raise raft_errors.NotLeader("this node is no longer the leader")
        return self._log.propose_nowait(data)

    def _on_proposal_done(self, token: int, future: asyncio.Future[Any]) -> None:
        error = raft_errors.OutcomeUnknown("cancelled") if future.cancelled() else future.exception()
        if error is not None:
            self.proposal_failed(token, error)

    def proposal_failed(self, token: int, error: BaseException) -> None:
        """Handle a batch that was not applied, or whose outcome is unknown.

        Clients get an error, and internal commands are retried. That is safe, because reports, timers and losses are
        fenced.
        """
        items = self._sent.pop(token, None)
        if items is None:
            return
        if token in self._far:
            self.far_requests -= self._far.pop(token)[1]
        self._end_of_parts(token)
        refusal = to_client_error(error)
        if isinstance(refusal, StorageFull):
            refusal = self.disk_full_error(refusal.message)
        again: list[InboxItem] = []
        for item in items:
            if item.waiter is not None:
                item.waiter.fail(item.slot, refusal)
            else:
                again.append(item)
        if isinstance(error, raft_errors.NotLeader | raft_errors.Stopped) or self._log is None:
            return
        if again:
            if not self._failed:
                self._later(self._settings.retry_s, self._submit_again)
            self._failed += again
            self.inbox_bytes += sum([item.size for item in again])
        self.schedule()

    def disk_full_error(self, problem: str) -> ThaiyyalError:
        """Return the client's error for a full disk. It invites a retry if another node will lead soon."""
        relief_s = self.relief_s()
        if relief_s is None:
            return StorageFull(problem)
        text = f"{problem}. Another node takes over in about {relief_s:.0f} s"
        return Overloaded(text, limit="leader_disk", retry_after_s=relief_s)

    def _submit_again(self) -> None:
        items, self._failed = self._failed, []
        for item in items:
            (self._big if item.size > self._settings.entry_bytes_max else self._inbox).append(item)
        self.schedule()

    def _unapplied(self) -> Iterable[Iterable[InboxItem]]:
        return self._inbox, self._big, self._failed, self._delayed.values(), *self._sent.values()

    def pending_outcomes(self) -> set[AttemptKey]:
        """Return the attempts whose outcome is submitted but not applied yet."""
        keys: set[AttemptKey] = set()
        for items in self._unapplied():
            for item in items:
                command = item.command
                if isinstance(command, c.Completed | c.Lost | c.Withdrawn | c.AttemptWithheld):
                    keys.add((command.id, command.segment, command.path, command.attempt))
                elif isinstance(command, c.ParkAttempts):
                    keys.update(command.attempts)
        return keys

    def pending_results(self) -> set[AttemptKey]:
        """Return the attempts that may have run, and whose result or loss is submitted but not applied yet."""
        return {
            (command.id, command.segment, command.path, command.attempt)
            for items in self._unapplied()
            for item in items
            if isinstance(command := item.command, c.Completed | c.Lost)
        }

    def pending_outcomes_from(self, nodes: Collection[str]) -> set[AttemptKey]:
        """Return the attempts with a pending result or loss that may have run on one of the nodes."""
        return {
            (command.id, command.segment, command.path, command.attempt)
            for items in self._unapplied()
            for item in items
            if isinstance(command := item.command, c.Completed | c.Lost)
            and (command.node is None or command.node in nodes)
        }

    def take(self, token: int) -> list[InboxItem] | None:
        """Remove and return the items of an applied batch, or None if this node did not propose it."""
        if token == self._timed[0]:
            slower_s = self._loop.time() - self._timed[1] - self._commit_s
            self._commit_s += slower_s if slower_s < 0 else slower_s * _SLOWER_SHARE
        if token in self._far:
            self.far_requests -= self._far.pop(token)[1]
        return self._sent.pop(token, None)

    def notify_waiters(self, token: int, items: list[InboxItem], answers: list[CommandResponse]) -> None:
        """Deliver an applied batch's results to its waiters, and settle its receipts."""
        position = 0
        for item in items:
            position += (item.first is not None) + (item.guard is not None)
            if item.waiter is not None:
                item.waiter.answer(item.slot, answers[position])
            elif item.receipt is not None:
                item.receipt.settle()
            position += 1
        self._end_of_parts(token)
        if self._inbox or self._big:
            self.schedule()


def _no_successor() -> None:
    """Report that no other node would take over."""


class _MultipartSender:
    """Sends one batch that is too big for an entry, a few parts at a time."""

    def __init__(self, proposer: Proposer, token: int, data: bytes, part_bytes_max: int, window: int) -> None:
        self._proposer = proposer
        self.token = token
        count = -(-len(data) // part_bytes_max)
        size = -(-len(data) // count)
        self._parts = [
            c.BatchPart(token, index, count, data[index * size : (index + 1) * size])
            for index in range(count)
        ]
        self._window = window
        self._next = 0
        self._in_flight = 0
        self._failed = False

    def start(self) -> None:
        """Send parts until the window is full. The rest follow as these are committed."""
        while not self._failed and self._next < len(self._parts) and self._in_flight < self._window:
            part = self._parts[self._next]
            self._next += 1
            try:
                future = self._proposer.propose_part(c.encode(part))
            except raft_errors.RaftError as error:
                self._fail(error)
                return
            self._in_flight += 1
            future.add_done_callback(self._done)

    def stop(self) -> None:
        """Fail a partly sent batch after a leadership loss. A fully sent one may still apply, so its
        futures decide.
        """
        if self._next < len(self._parts):
            self._fail(raft_errors.NotLeader("this node is no longer the leader; nothing was accepted"))

    def _done(self, future: asyncio.Future[Any]) -> None:
        self._in_flight -= 1
        error = raft_errors.OutcomeUnknown("cancelled") if future.cancelled() else future.exception()
        if error is not None:
            self._fail(error)
        else:
            self.start()

    def _fail(self, error: BaseException) -> None:
        """Stop sending. A batch with a missing part has no effect, so a definite error remains definite."""
        if not self._failed:
            self._failed = True
            self._proposer.proposal_failed(self.token, error)
