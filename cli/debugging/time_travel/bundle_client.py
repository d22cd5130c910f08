"""Queries a debug bundle like a node, with the client's own result and error types."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self, Unpack

from cli.debugging.time_travel.bundle_process import BundleProcess
from cli.debugging.time_travel.bundle_responses import (
    EVENTS_PER_PAGE,
    BundleEventsRequest,
    BundleExecutionRequest,
    BundleRequest,
    problem_of,
)
from node.errors import ExpressionInvalid, ThaiyyalError
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.errors import BundleInvalid
from node.features.debugging.bundles.format.reader import inconsistency_message
from node.features.debugging.recordings.evaluation import EvaluateJob, FindFirstEventJob
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from thaiyyal.api.debugging.time_travel import (
    Evaluation,
    EvaluationScope,
    ExecutionSnapshot,
    Seq,
    ValueLineage,
    parse_evaluation,
    parse_lineage,
    parse_snapshot,
)
from thaiyyal.client import ApiError, Event, Execution, NotRecorded
from thaiyyal.files import from_json
from thaiyyal.models import parse_event, parse_execution


class BundleClient:
    """A `TimeTravelSource` backed by a bundle.

    It owns a process from the first call until `close`. Cancelling a call stops its computation. Successive calls may
    come from different event loops. Responses have `stand_ins` set if some values are placeholders.
    """

    def __init__(self, bundle: DebugBundle, sources: Mapping[str, RecordingSource] | None = None) -> None:
        """Create a client. `sources`, if given, are the recordings of a replay, which replace the bundle's own."""
        self.bundle = bundle
        self._sources = sources
        self._process: BundleProcess | None = None
        self._loop_lock: tuple[asyncio.AbstractEventLoop, asyncio.Lock] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def close(self) -> None:
        """Kill the process. A later call starts a new one."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()

    async def get(self, execution_id: str) -> Execution:
        """Return the execution as it was when the bundle was exported."""
        return await self._request(BundleExecutionRequest(execution_id), parse_execution)

    async def history(self, execution_id: str, *, after: int = 0) -> tuple[Event, ...]:
        """See `Client.history`."""
        events: list[Event] = []
        while True:
            request = BundleEventsRequest(execution_id, after + len(events))
            page = await self._request(request, lambda answer: [*map(parse_event, answer["events"])])
            events += page
            if len(page) < EVENTS_PER_PAGE:
                return tuple(events)

    async def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> ExecutionSnapshot:
        """See `Client.at`."""
        position = _position({"at": None if seq == "last" else seq, "path": path, "step": step})
        return await self._request(StateAtEventJob(execution_id, *position), parse_snapshot)

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[EvaluationScope]
    ) -> Evaluation:
        """See `Client.evaluate`."""
        kind = FindFirstEventJob if first else EvaluateJob
        return await self._request(kind(execution_id, expression, *_position(where)), parse_evaluation)

    async def lineage(
        self, execution_id: str, expression: str, **where: Unpack[EvaluationScope]
    ) -> ValueLineage:
        """See `Client.lineage`."""
        request = LineageJob(execution_id, expression, *_position(where))
        return await self._request(
            request, lambda answer: replace(parse_lineage(answer["origin"]), raw=answer)
        )

    async def _request[T](self, request: BundleRequest, convert: Callable[[dict[str, Any]], T]) -> T:
        loop = asyncio.get_running_loop()
        if self._loop_lock is None or self._loop_lock[0] is not loop:
            self._loop_lock = loop, asyncio.Lock()
        async with self._loop_lock[1]:
            try:
                self._process = self._process or BundleProcess(self.bundle, self._sources)
                is_success, document = await self._process.send_request(request)
            except BaseException as error:
                self.close()
                if isinstance(error, UnicodeEncodeError):
                    error = ExpressionInvalid("the expression is not valid UTF-8")
                if isinstance(error, ThaiyyalError):
                    raise _api_error(problem_of(error)) from None
                raise
        if not is_success:
            raise _api_error(from_json(document))
        try:
            return convert(
                from_json(document) | ({"stand_ins": True} if self.bundle.has_placeholders else {})
            )
        except KeyError, TypeError, ValueError, RecursionError:
            raise _api_error(problem_of(BundleInvalid(inconsistency_message(request.id)))) from None


def _position(where: EvaluationScope) -> tuple[int | None, tuple[int, ...] | None, str | None]:
    at, path = where.get("at"), where.get("path")
    return at, None if path is None else tuple(path), where.get("step")


def _api_error(problem: Mapping[str, Any]) -> ApiError:
    return (NotRecorded if problem["code"] == "not_recorded" else ApiError)(problem["status"], problem)
