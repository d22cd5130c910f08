"""Commits the steps of one read session to the Raft log.

Unless every step succeeds, the holder queries the ledger's progress and resends the rest with new execution IDs. It
never needs the outcome of an in-doubt write: if the original still arrives, only one of the two is the next step.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Final

from node.api.ids import new_execution_id
from node.api.shared.queries import GetDeclaredTypes
from node.api.shared.rounded_decimals import refuse_rounded, request_types, values_of
from node.cluster.payloads.queries import GetInputClassification
from node.coordinator.engine import StartRequest
from node.errors import Conflict, Overloaded, RequestInvalid, StorageFull, ThaiyyalError, TooLarge
from node.features.triggers.message_triggers.assignment_task import ConsumerContext, ReadSessionSuperseded
from node.features.triggers.message_triggers.ledger import LedgerStep, PlannedLedgerStep
from node.features.triggers.message_triggers.queries import (
    AdvanceLedger,
    GetConsumerConfig,
    GetReadSessionProgress,
    ReadSessionProgress,
)
from node.features.triggers.message_triggers.rows import PartitionKey, slice_of
from node.features.triggers.message_triggers.start_requests import MessageStartBuilder, without_inputs
from node.features.triggers.rows import RunClaim
from node.language.messages import WorkflowClassification
from node.schema.feature_levels import LEVEL_0_24
from node.values.classified_inputs import CLASSIFICATION_NEEDED
from node.values.policy_keys import KEYS_NEEDED

_SMALL_BATCH_MAX, _BATCH_SIZE_MAX = 8, 128
"""The largest batch of starts that is sent without the node's backlog lock, and the largest batch overall.

If all partitions sent their backlogs at once, the leader would miss its heartbeats.
"""
_BATCH_BYTES_MAX: Final = 4 * 1024 * 1024
_TIME_SLICE_S: Final = 0.005
"""The time spent rendering inputs before yielding to the event loop."""
_PROGRESS_CHECK_S: Final = 1.0
"""The longest time between two checks of the capacity, if the state machine does not limit the queued runs."""
_NON_MESSAGE_ERRORS: Final = (CLASSIFICATION_NEEDED, KEYS_NEEDED, "payload_unknown")


class LedgerCommitter:
    """Sends steps to the leader. `obstacle` is the error that blocked the last call, if it is worth reporting."""

    def __init__(
        self,
        consumer_context: ConsumerContext,
        key: PartitionKey,
        builder: MessageStartBuilder,
        classification_query: GetInputClassification,
        config_query: GetConsumerConfig,
        *,
        is_unlimited: bool,
    ) -> None:
        self._consumer_context = consumer_context
        self._key = key
        self._slice = slice_of(key)
        self._builder = builder
        self._classification_query = classification_query
        self._config_query = config_query
        # Fetched lazily, at most once per call.
        self._classification_cache: list[WorkflowClassification | None] = []
        self._types = b""  # Fetched lazily, at most once per batch.
        # step number -> (reason, whether its inputs are omitted)
        self._refused: dict[int, tuple[str, bool]] = {}
        self._batch_size = _BATCH_SIZE_MAX
        self._needs_progress_check = False  # Capacity is low, or a write is in doubt.
        self._is_unlimited = is_unlimited
        self._checked_at = -math.inf
        self.obstacle: ThaiyyalError | None = None

    async def send(self, steps: Sequence[PlannedLedgerStep]) -> int:
        """Send steps, and return how many leading ones are known to be committed. Raises `ReadSessionSuperseded`."""
        self.obstacle, self._classification_cache = None, []
        try:
            count = await self._send(steps)
        except ThaiyyalError as error:
            self.obstacle, self._needs_progress_check = error, True
            return 0
        counts = self._consumer_context.counts
        for each in steps[:count]:
            counts["messages"] += each.step.messages
            counts["repeated"] += each.step.repeated
            if self._refused.pop(each.step.number, None) is not None:
                counts["refused"] += each.step.messages
        return count

    async def capacity(self, reading: int, *, tests_start: bool) -> int:
        """Return the number of executions that can start now. If it is 0, `obstacle` says why.

        Raises `ReadSessionSuperseded`.
        """
        self.obstacle, self._classification_cache = None, []
        try:
            progress = await self._progress(reading)
            if not progress.room:
                raise Overloaded(progress.why, limit="")
            if tests_start:
                await self._test_start(reading)
        except ThaiyyalError as error:
            self.obstacle = error
            return 0
        return progress.room

    async def _test_start(self, reading: int) -> None:
        """Raise the error that every start would get, for example because the workflow is missing or a rule denies it.

        The request passes through all checks of a real start. Its step number is never the next one, so the state
        machine rejects it with a conflict, and nothing starts.
        """
        claim = RunClaim(None, None, step=LedgerStep(self._key[2], reading, -1))
        self._builder.set_time(self._consumer_context.cluster_time())
        request = self._builder.rejection_request(
            new_execution_id(self._slice), {}, claim, "test", await self._get_classification()
        )
        [result] = await self._consumer_context.start([without_inputs(request, {})])
        if isinstance(result, ThaiyyalError) and not isinstance(result, Conflict):
            raise result

    async def _send(self, steps: Sequence[PlannedLedgerStep]) -> int:
        first, limit = steps[0].step, self._batch_size
        now = asyncio.get_running_loop().time()
        if self._needs_progress_check or (self._is_unlimited and now - self._checked_at >= _PROGRESS_CHECK_S):
            self._checked_at = now
            progress = await self._progress(first.reading)
            if progress.steps > first.number:
                return progress.steps - first.number
            limit = min(limit, progress.room)
            if limit < len(steps) and limit == progress.room and steps[0].messages:
                self.obstacle = Overloaded(progress.why, limit="")
                if not limit:
                    return 0
        if not steps[0].messages:
            await self._consumer_context.call_leader(AdvanceLedger(*self._key[:2], first))
            return 1
        async with (
            self._consumer_context.backlog_lock
            if min(limit, len(steps)) > _SMALL_BATCH_MAX
            else nullcontext()
        ):
            requests = await self._requests(steps[:limit])
            results = await self._consumer_context.start(requests)
        errors = [(at, each) for at, each in enumerate(results) if isinstance(each, ThaiyyalError)]
        if not errors:
            self._batch_size = min(2 * self._batch_size, _BATCH_SIZE_MAX)
            return len(requests)
        for at, error in errors:
            if not isinstance(error, Conflict) and not await self._reject_if_invalid(steps[at], error):
                self.obstacle = self.obstacle or error
        count = (await self._progress(first.reading)).steps - first.number
        if self.obstacle is not None:
            self._batch_size = max(count, 1)
        return count

    async def _progress(self, reading: int) -> ReadSessionProgress:
        progress = await self._consumer_context.call_leader(GetReadSessionProgress(*self._key, reading))
        if progress is None:
            raise ReadSessionSuperseded
        self._needs_progress_check = progress.is_short
        return progress

    async def _reject_if_invalid(self, planned: PlannedLedgerStep, error: ThaiyyalError) -> bool:
        """Record the message as rejected if it caused the error, and return whether it did.

        It did not cause the error if a failed execution without the rendered inputs is rejected as well.
        """
        if not isinstance(error, RequestInvalid | TooLarge):
            return False
        if isinstance(error, RequestInvalid) and error.detail_code in _NON_MESSAGE_ERRORS:
            return False
        known = self._refused.pop(planned.step.number, None)
        if known is not None and known[1]:
            return False
        self._refused[planned.step.number] = (
            (known[0], True) if known else (await self._safe_reason(error), False)
        )
        return True

    async def _safe_reason(self, error: ThaiyyalError) -> str:
        """Return the error's message without any part that could quote sensitive data.

        Reasons are stored unencrypted. Only the leader's errors are sure to quote nothing, because it does not read
        encrypted values.
        """
        if isinstance(error, RequestInvalid) and not error.problems and ":" in error.message:
            is_encrypted = await self._consumer_context.encryptor_for_new(self._key[0]) is not None
            if is_encrypted or await self._get_classification() is not None:
                return (
                    f"{error.message.partition(':')[0]}: the details are omitted, because they may quote the "
                    "message"
                )
        return error.message

    async def _get_classification(self) -> WorkflowClassification | None:
        if not self._classification_cache:
            self._classification_cache = [
                await self._consumer_context.call_leader(self._classification_query)
            ]
        return self._classification_cache[0]

    async def _requests(self, steps: Sequence[PlannedLedgerStep]) -> list[StartRequest]:
        """Build start requests for the leading steps that have messages, up to the size limit."""
        builder, clock = self._builder, asyncio.get_running_loop().time
        if builder.fills_inputs:  # A new version of the workflow may declare other inputs.
            try:
                builder.declared = (await self._consumer_context.call_leader(self._config_query)).declared
            except Conflict:
                raise ReadSessionSuperseded from None
        builder.set_time(self._consumer_context.cluster_time())
        self._types = b""
        requests: list[StartRequest] = []
        size, until = 0, clock() + _TIME_SLICE_S
        for each in steps:
            if not each.messages or size > _BATCH_BYTES_MAX:
                break
            requests.append(await self._request(each))
            signal = requests[-1].signal
            size += len(requests[-1].inputs or b"") + (len(signal.payload) if signal is not None else 0)
            if clock() > until:
                await asyncio.sleep(0)
                until = clock() + _TIME_SLICE_S
        return requests

    async def _request(self, planned: PlannedLedgerStep) -> StartRequest:
        step, first = planned.step, planned.messages[0]
        id, event = (
            new_execution_id(self._slice),
            self._builder.event_of([each.value for each in planned.messages]),
        )
        claim = RunClaim(None, None, step=step)
        if first.problem:
            location = f" at {first.position[:100]}" if first.position else ""
            storage_note = "not stored" if first.value is None else "rejected"
            why = f"the message{location} is {storage_note}: {first.problem.removeprefix('the message: ')}"
            self._refused.setdefault(step.number, (why, True))
        elif step.number not in self._refused:
            try:
                request = self._builder.request(id, event, claim)
                if rounded := frozenset(each for message in planned.messages for each in message.rounded):
                    await self._refuse_rounded(request, rounded)
                return request
            except RequestInvalid as error:
                self._refused[step.number] = await self._safe_reason(error), False
        why, is_event_only = self._refused[step.number]
        request = self._builder.rejection_request(id, event, claim, why, await self._get_classification())
        return without_inputs(request, event) if is_event_only else request

    async def _refuse_rounded(self, request: StartRequest, rounded: frozenset[float]) -> None:
        """Raise RequestInvalid if a `Decimal` would receive one of these numbers, which have lost digits."""
        context = self._consumer_context
        if not self._types and context.level() >= LEVEL_0_24:
            query = GetDeclaredTypes(request.tenant, request.workflow_id or "", request.version)
            self._types = await request_types(context.call_leader, query)
        for signal, value in values_of(request):
            await refuse_rounded(self._types, signal, value, lambda: rounded)


def is_capacity_error(obstacle: ThaiyyalError) -> bool:
    """Return whether the error is a lack of capacity, which clears automatically as executions end."""
    return isinstance(obstacle, Overloaded | StorageFull)
