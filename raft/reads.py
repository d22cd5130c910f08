"""The ReadIndex protocol for linearizable reads without a log write (dissertation, section 6.4).

One round of heartbeats confirms all waiting reads.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from raft.effects import ReadReady, ReadRefused, Role
from raft.messages import ReadReply, ReadRequest
from raft.quorum import has_quorum

if TYPE_CHECKING:
    from raft.core import Core


def refuse_forwarded(core: Core) -> None:
    """Reject the reads that were forwarded to a former leader."""
    if core._forwarded:
        core._effects.append(ReadRefused(tuple(core._forwarded.values())))
        core._forwarded = {}


def overlap_rounds(core: Core, now: float) -> None:
    """Allow a new read round to start before the previous one is confirmed.

    Between distant members, waiting for the previous round would double the read latency. That round is set aside and
    completes independently. Rounds are spaced across the round-trip time, so that a burst of reads does not use them
    all at once.
    """
    core._round_at = inf
    earlier, rounds_max = core._earlier_rounds, core._settings.read_rounds_max
    while earlier and _is_confirmed(core, earlier[0][0]):
        _, index, reads = earlier.popleft()
        core._finish_reads(reads, index)
    if not core._waiting_reads or core.applied_index < core.term_start:
        return
    if core._round_reads and not core._round_confirmed():
        due_at = core._round_began_at + core.round_trip_s / rounds_max
        if len(earlier) >= rounds_max:
            return
        if now < due_at:
            core._round_at = due_at
            return
        earlier.append((core._round, core._round_index, core._round_reads))
        core._round_reads = []
    core._round_began_at = now


def serve_reads(core: Core) -> None:
    """Finish the current round if a majority has confirmed it, and start one for the waiting reads.

    No round starts until the leader's no-op is applied. Before that, the leader may not know all committed entries.
    """
    if core._round_reads and core._round_confirmed():
        core._finish_reads(core._round_reads, core._round_index)
        core._round_reads = []
    if core._waiting_reads and not core._round_reads and core.applied_index >= core.term_start:
        core._round_reads, core._waiting_reads = core._waiting_reads, []
        core._round_index = core.commit_index
        core._round += 1
        if core._round_confirmed():
            core._finish_reads(core._round_reads, core._round_index)
            core._round_reads = []
            return
        for peer, progress in core.progress.items():
            if peer in core.log.config.voters:
                core._heartbeat(peer, progress)


def round_confirmed(core: Core) -> bool:
    agreeing = [peer for peer, progress in core.progress.items() if progress.acked_round >= core._round]
    return has_quorum([*agreeing, core.node_id], core.log.config.voters)


def _is_confirmed(core: Core, earlier_round: int) -> bool:
    agreeing = [peer for peer, progress in core.progress.items() if progress.acked_round >= earlier_round]
    return has_quorum([*agreeing, core.node_id], core.log.config.voters)


def finish_reads(core: Core, reads: list[tuple[str | None, int]], index: int) -> None:
    """Release confirmed reads, either locally or by replying to the node that forwarded them."""
    local = tuple(context for peer, context in reads if peer is None)
    if local:
        core._effects.append(ReadReady(local, index))
    for peer, request_id in reads:
        if peer is not None:
            core._send(peer, ReadReply(core.term, request_id, index))
            progress = core.progress.get(peer)
            if progress is not None and progress.commit_sent < min(index, progress.match):
                core._heartbeat(peer, progress)  # or the reader would wait for the next commit notice


def on_read_request(core: Core, now: float, sender: str, message: ReadRequest) -> None:
    if core.role is not Role.LEADER or len(core._waiting_reads) >= core._settings.reads_max:
        core._send(sender, ReadReply(core.term, message.request_id, 0))
    else:
        core._waiting_reads.append((sender, message.request_id))


def on_read_reply(core: Core, now: float, sender: str, message: ReadReply) -> None:
    context = core._forwarded.pop(message.request_id, None)
    if context is None:
        return
    if message.index:
        core._effects.append(ReadReady((context,), message.index))
    else:
        core._effects.append(ReadRefused((context,)))
