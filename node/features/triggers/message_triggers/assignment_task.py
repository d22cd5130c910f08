"""Something that a node does for a trigger until it is told to stop: tried again after pauses, and reported."""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from typing import Final, Protocol, TypeVar

from node.cluster.background import ExecutionStarter
from node.cluster.rpc.queries import LeaderCaller
from node.errors import Conflict, ThaiyyalError
from node.features.triggers.definition import ScheduleDefinition, definition_of
from node.features.triggers.message_triggers.queries import GetConsumerConfig, UpdatePartitions
from node.features.triggers.message_triggers.wire import (
    WARNINGS_MAX,
    AssignmentFailure,
    AssignmentKey,
    AssignmentReport,
    TriggerStatus,
)
from node.worker.hosts.interfaces import HostFailed, PackageTrigger, TriggerEventStream, TriggerReadOptions

log = logging.getLogger(__name__)
T = TypeVar("T")

STOP_S: Final = 1.5
"""To acknowledge what has been started."""
_PAUSE_S, _PAUSE_S_MAX = 0.5, 15.0
_LIST_EVERY_S: Final = 30.0
_RATE_S: Final = 10.0
_NAME_CHARS_MAX, _MESSAGE_CHARS_MAX = 500, 1000


class MessageSources(Protocol):
    """See `Hosts`."""

    async def partitions(self, source: PackageTrigger) -> list[str]: ...

    def read(
        self, source: PackageTrigger, wanted: TriggerReadOptions
    ) -> AbstractAsyncContextManager[TriggerEventStream]: ...


@dataclass(slots=True, kw_only=True)
class ConsumerContext:
    """What the duties of one node share."""

    node_id: str
    call_leader: LeaderCaller
    start: ExecutionStarter
    sources: MessageSources
    encryptor_for_new: Callable[[str], Awaitable[object]]
    rng: random.Random = field(default_factory=random.Random)
    counts: Counter[str] = field(default_factory=Counter)
    backlog_lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # see sending.py
    clock_offset: float = 0.0

    def cluster_time(self) -> float:
        """As the leader has last said it."""
        return asyncio.get_running_loop().time() + self.clock_offset


class ReadSessionSuperseded(Exception):
    """The schedule has changed, or another reading was opened."""


def source_of(tenant: str, definition: ScheduleDefinition, pin: str) -> PackageTrigger:
    """Of a schedule that has a trigger."""
    subscription = definition.subscription
    assert subscription is not None
    return PackageTrigger(pin, subscription.type, tenant, definition.body.workflow, subscription.fields)


class AssignmentTask:
    """Owner of its report."""

    def __init__(self, consumer_context: ConsumerContext, assignment: AssignmentKey, stamp: int) -> None:
        self.stamp = stamp
        self._consumer_context = consumer_context
        self._assignment = assignment
        self._loop = asyncio.get_running_loop()
        self._is_stopping = False
        self._stop_timeout: asyncio.Timeout | None = None
        self._wait_timeout: asyncio.Timeout | None = None
        self._state: TriggerStatus = "starting"
        self._why = ""
        self._lag: int | None = None
        self._failure: AssignmentFailure | None = None
        self._failures = 0
        self._warnings: tuple[str, ...] = ()
        self._rate, self._rate_at = 0.0, self._loop.time()

    async def _work(self) -> None:
        """Until it stops, fails or has ended."""
        raise NotImplementedError

    async def run(self) -> None:
        """Until `stop`."""
        with suppress(TimeoutError):
            try:
                async with asyncio.timeout(None) as self._stop_timeout:
                    while not self._is_stopping:
                        await self._run_once()
                        pause_s = min(_PAUSE_S * 2 ** min(self._failures, 10), _PAUSE_S_MAX)
                        await self._pause(pause_s * self._consumer_context.rng.uniform(0.5, 1.0))
            finally:
                self._stop_timeout = None

    async def _run_once(self) -> None:
        try:
            await self._work()
        except (ReadSessionSuperseded, Conflict):
            self._state, self._why = "starting", ""
        except ThaiyyalError as error:
            if error.code != "connection_changed":
                self._failures += 1
                self._record_failure(error)
        except Exception:  # one trigger must not end the node
            log.exception(
                "a trigger cannot be read", extra={"event": "triggers.crashed", **self._log_fields()}
            )
            self._failures += 1
            self._record_failure(
                ThaiyyalError(f"an error of the node: see the log of {self._consumer_context.node_id}")
            )

    def stop(self) -> None:
        """At once if it waits, else within STOP_S."""
        if self._is_stopping:
            return
        self._is_stopping = True
        if self._stop_timeout is not None:
            self._stop_timeout.reschedule(self._loop.time() + STOP_S)
        if self._wait_timeout is not None and not self._wait_timeout.expired():
            self._wait_timeout.reschedule(self._loop.time())

    async def _wait_for(self, seconds: float, wait: Callable[[], Awaitable[T]]) -> T | None:
        """None: the time is over, or it stops."""
        if self._is_stopping:
            return None
        try:
            async with asyncio.timeout(seconds) as self._wait_timeout:
                return await wait()
        except TimeoutError:
            return None
        finally:
            self._wait_timeout = None

    async def _pause(self, seconds: float) -> None:
        await self._wait_for(seconds, asyncio.Event().wait)

    def _record_failure(self, error: ThaiyyalError) -> None:
        if self._state != "failing":
            extra = {"event": "triggers.failing", "code": error.code, **self._log_fields()}
            log.warning("a trigger fails, and is tried again", extra=extra)
        self._state, self._why = "failing", error.message[:_MESSAGE_CHARS_MAX]
        self._failure = AssignmentFailure(
            self._consumer_context.cluster_time(), error.code, self._why, self._consumer_context.node_id
        )
        self._consumer_context.counts["failures"] += 1

    def _warn(self, text: str) -> None:
        """Show a warning from the trigger's package until the duty ends."""
        text = text[:_MESSAGE_CHARS_MAX]
        if text not in self._warnings:
            self._warnings = (text, *self._warnings)[:WARNINGS_MAX]
            extra = {"event": "triggers.warning", "warning": text, **self._log_fields()}
            log.warning("a trigger reports a warning", extra=extra)

    def _log_fields(self) -> dict[str, str | None]:
        return dict(zip(("tenant", "schedule", "partition"), self._assignment, strict=True))

    def _set_healthy(self) -> None:
        self._state, self._why = "reading", ""

    def _update_rate(self, messages: int) -> None:
        now = self._loop.time()
        self._rate = self._rate * math.exp((self._rate_at - now) / _RATE_S) + messages / _RATE_S
        self._rate_at = now

    def report(self) -> AssignmentReport:
        """The rate is of the last ten seconds or so."""
        self._update_rate(0)
        failures = self._failures if self._state == "failing" else 0
        rate = round(self._rate, 2)
        return AssignmentReport(
            self._state, self._why, rate, self._lag, self._failure, failures, self._warnings
        )


class PartitionLister(AssignmentTask):
    """Asks a trigger's server for its partitions."""

    async def _work(self) -> None:
        consumer_context, key = self._consumer_context, self._assignment[:2]
        config = await consumer_context.call_leader(GetConsumerConfig(*key, self.stamp))
        source, known = source_of(key[0], definition_of(config.definition), config.trigger.pin), None
        while not self._is_stopping:
            names = sorted(set(await consumer_context.sources.partitions(source)))
            if any(len(name) > _NAME_CHARS_MAX for name in names):
                raise HostFailed(f"the name of a partition has more than {_NAME_CHARS_MAX} characters")
            if names != known:
                await consumer_context.call_leader(UpdatePartitions(*key, self.stamp, names))
            known, self._failures = names, 0
            self._set_healthy()
            await self._pause(_LIST_EVERY_S)
