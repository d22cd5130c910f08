from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import Unavailable
from node.features.audit.log.background import AuditReporter
from tests.features.audit.log.test_call_buffer import refusal


class FlakyLeader:
    """A mock leader that is unavailable at first."""

    def __init__(self) -> None:
        self.failures = 1
        self.reports = 0
        self.told: list[ReportedCall] = []
        self.taken = asyncio.Event()

    async def ask(self, question: Any) -> Any:
        if self.failures:
            self.failures -= 1
            raise Unavailable("nobody leads")
        self.reports += 1
        self.told += question.calls
        self.taken.set()


async def test_calls_that_arrive_together_are_sent_in_one_report():
    log = FlakyLeader()
    log.failures = 0
    reporter = AuditReporter("n1", log.ask, gather_s=0.0)
    for target in ("a", "b", "c"):
        reporter.on_audit_event(refusal(target=target))
    running = asyncio.create_task(reporter.run())
    await log.taken.wait()
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
    assert [call.target for call in log.told] == ["a", "b", "c"]
    assert log.reports == 1


async def test_undelivered_calls_are_sent_again_without_duplicates():
    log = FlakyLeader()
    reporter = AuditReporter("n1", log.ask)
    reporter.on_audit_event(refusal(target="a"))
    await reporter.drain(5.0)
    assert log.told == []
    reporter.on_audit_event(refusal(target="b"))
    await reporter.drain(5.0)
    assert [call.target for call in log.told] == ["a", "b"]
