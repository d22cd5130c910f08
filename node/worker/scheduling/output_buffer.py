"""Buffers a pool's outcomes, heartbeats and log lines, and delivers them once per loop iteration."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.language.messages import try_number_of
from node.worker.messages import FromHeartbeat, FromLog, LogLine, Stream, TaskHeartbeat, TaskOutcome
from node.worker.shared_page import CPU_TICKET
from node.worker.step_log import WITHHELD
from node.worker.supervision.runner_slot import RunnerSlot

OnResults = Callable[[list[TaskOutcome]], None]


class PoolOutputBuffer:
    """Collects the output of one pool and passes it to the owner's callbacks in batches."""

    def __init__(
        self,
        on_results: OnResults,
        on_heartbeats: Callable[[list[TaskHeartbeat]], None] | None,
        on_logs: Callable[[list[LogLine]], None],
    ) -> None:
        self._on_results = on_results
        self._on_heartbeats = on_heartbeats
        self._on_logs = on_logs
        self.outcomes: list[TaskOutcome] = []
        """Outcomes that have not been delivered yet."""
        self._heartbeats: list[TaskHeartbeat] = []
        self._log_lines: list[LogLine] = []
        self._delivery_is_scheduled = False

    def take_outcome(self, outcome: TaskOutcome) -> None:
        self.outcomes.append(outcome)
        if not self._delivery_is_scheduled:
            self._schedule_delivery()

    def take_heartbeat(self, runner: RunnerSlot, message: FromHeartbeat) -> None:
        dispatch = runner.tasks.get(message.ticket)
        if dispatch is not None:
            self.heartbeat(TaskHeartbeat(*dispatch.key, message.details))

    def heartbeat(self, heartbeat: TaskHeartbeat) -> None:
        if self._on_heartbeats is not None:
            self._heartbeats.append(heartbeat)
            self._schedule_delivery()

    def take_output(self, runner: RunnerSlot, stream: str, text: str) -> None:
        assert runner.process is not None
        ticket = runner.process.page.words[CPU_TICKET]
        if runner.process.keys or runner.process.has_secrets:
            text = WITHHELD  # The line bypassed the runner code that would have encrypted it.
        named: Stream = "stderr" if stream == "stderr" else "stdout"
        self._add_line(runner, FromLog(ticket, named, text))

    def take_log(self, runner: RunnerSlot, message: FromLog) -> None:
        assert runner.process is not None
        if not message.ticket and (runner.process.keys or runner.process.has_secrets):
            message = FromLog(0, message.stream, WITHHELD)  # Only an attempt redacts its lines.
        # for example, from a thread that a step started
        is_stray = runner.is_sandboxed and message.ticket not in runner.tasks
        if not is_stray or runner.process.output_budget_allows(len(message.text) + 1):
            self._add_line(runner, message)

    def _add_line(self, runner: RunnerSlot, message: FromLog) -> None:
        assert runner.process is not None
        line = LogLine(message.text, message.stream, runner.process.pid, fields=message.fields)
        dispatch = runner.tasks.get(message.ticket)
        if dispatch is not None:
            assert dispatch.profile is not None
            execution_id, segment, path, attempt = dispatch.key
            kind = dispatch.profile.kind
            line = LogLine(
                message.text,
                message.stream,
                runner.process.pid,
                execution_id,
                segment,
                path,
                1 if kind.is_turn else try_number_of(attempt),  # The turns of a function are not retries.
                fields=message.fields,
                step=message.step or kind.step_id,
            )
        self._log_lines.append(line)
        self._schedule_delivery()

    def _schedule_delivery(self) -> None:
        if not self._delivery_is_scheduled:
            self._delivery_is_scheduled = True
            asyncio.get_running_loop().call_soon(self.deliver)

    def deliver(self) -> None:
        self._delivery_is_scheduled = False
        if self._log_lines:
            lines, self._log_lines = self._log_lines, []
            self._on_logs(lines)
        if self._heartbeats and self._on_heartbeats is not None:
            heartbeats, self._heartbeats = self._heartbeats, []
            self._on_heartbeats(heartbeats)
        if self.outcomes:
            outcomes, self.outcomes = self.outcomes, []
            self._on_results(outcomes)
