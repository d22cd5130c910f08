"""Samples traces and queues their spans for `otlp.py` to export. Requires `thaiyyal-node[otel]`.

Spans wait in a bounded queue until a background task sends them. If the collector is down or slow, the queue fills up
and spans are dropped. No other work waits for an export, and shutdown allows it only a short time.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.errors import RequestInvalid
from node.system import clocks
from node.telemetry.trace_ids import format_trace, is_sampled, parse, parse_state, tracestate

if TYPE_CHECKING:
    from node.telemetry.otlp import Kind, SpanExportResult, TraceSpan

log = logging.getLogger(__name__)

TRACE_SAMPLE: Final = 0.1
WARNING_INTERVAL_S: Final = 60.0
"""The minimum time between two warnings of the same kind about the collector."""
BATCH_MAX: Final = 2048
"""The maximum spans per request, about 200 bytes each. A request's overhead equals about 300 spans."""
EXPORT_INTERVAL_S: Final = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceSettings:
    """The settings for tracing, which is disabled without an endpoint."""

    endpoint: str = ""
    """Base URL of an OTLP collector (HTTP, protobuf), such as `http://HOST:4318`. Traces are sent to its `/v1/traces`
    path."""
    sample: float = TRACE_SAMPLE
    """Share of execution starts that are traced when the caller has made no sampling decision."""
    queue_max: int = 8192
    """Maximum spans waiting for export, about 1 KiB each. Further spans are dropped."""
    export_timeout_s: float = 10.0
    """Time limit for exporting one batch of spans, including retries."""


class RequestTrace(NamedTuple):
    """The trace context of an API request. `child_trace` is passed to the work that the request causes."""

    child_trace: str
    span_id: str
    caller_span_id: str | None


class TracingUnavailable(RequestInvalid):
    """The node was asked to trace and cannot; the text says what to do."""


class Tracer:
    """Samples requests and queues spans, without blocking. `run` exports them."""

    def __init__(self, settings: TraceSettings, identity: Mapping[str, str]) -> None:
        """Create the tracer. `identity` has the attributes of this node. Raises `TracingUnavailable`."""
        try:
            from node.telemetry.otlp import OtlpExporter, TraceSpan
        except ImportError as error:
            raise TracingUnavailable(
                f"--otlp needs OpenTelemetry, which is not installed ({error}): "
                "thaiyyal-node self python -m pip install 'thaiyyal-node[otel]'"
            ) from error
        self._span = TraceSpan
        self._exporter = OtlpExporter(settings.endpoint, identity, settings.export_timeout_s)
        self._sample = settings.sample
        self._queue_max = settings.queue_max
        self._queue: deque[TraceSpan] = deque()
        self._rng = random.Random()  # noqa: S311 - IDs are not secret; avoids a system call each
        self._warned_at: dict[str, float] = {}
        self._paused_until = float("-inf")
        self.spans_total = 0
        self.dropped_total = 0

    def start_request(self, incoming: str | None, state: Sequence[str] = ()) -> RequestTrace | None:
        """Return the trace for a request with these `traceparent` and `tracestate` headers, or None.

        The caller's sampling decision takes precedence. An unsampled trace is propagated, but not recorded.
        """
        caller = parse(incoming) if incoming else None
        if caller is None and self._rng.random() >= self._sample:
            return None
        span_id = self._new_id(64)
        if caller is not None:
            trace = format_trace(
                caller.trace_id, span_id, sampled=caller.sampled, state=parse_state(state) if state else ""
            )
            return RequestTrace(trace, span_id, caller.parent_id)
        return RequestTrace(format_trace(self._new_id(128), span_id, sampled=True), span_id, None)

    def _new_id(self, bits: int) -> str:
        return f"{self._rng.getrandbits(bits) or 1:0{bits // 4}x}"

    def span(
        self,
        name: str,
        trace: str,
        span_id: str,
        *,
        parent_id: str | None = "",
        start: float,
        end: float,
        kind: Kind = "internal",
        attributes: Mapping[str, Any],
        links: Sequence[str] = (),
        error: str = "",
    ) -> None:
        """Queue a finished span if its trace is sampled. Times are Unix seconds.

        `trace` is a trace string from `start_request`. Its parent is the span's parent, unless `parent_id` names
        another or is None for a root span. `links` are span IDs in the same trace, and `error` is an error code.
        """
        if not is_sampled(trace):
            return
        self.spans_total += 1
        if len(self._queue) >= self._queue_max:
            self.dropped_total += 1
            return
        parent = trace[36:52] if parent_id == "" else parent_id
        self._queue.append(
            self._span(
                name,
                trace[3:35],
                span_id,
                parent,
                start,
                end,
                kind,
                attributes,
                links,
                error,
                tracestate(trace),
            )
        )

    def figures(self) -> dict[str, int]:
        """Return the counters for `/metrics`."""
        return {"spans_total": self.spans_total, "failed_total": self.dropped_total}

    async def run(self) -> None:
        """Export the queued spans every second, until cancelled."""
        while True:
            await asyncio.sleep(EXPORT_INTERVAL_S)
            await self._send()

    async def _send(self) -> None:
        queue = self._queue
        while queue and clocks.elapsed() >= self._paused_until:
            spans = list(islice(queue, BATCH_MAX))
            result = await self._exporter.export(spans)
            if result.wait_s:
                self._paused_until = clocks.elapsed() + result.wait_s
                self._warn(
                    "tracing.wait", "the trace collector asked for a backoff; traces are delayed", result
                )
                return
            # Remove them only now, so that they are resent if a shutdown interrupts the export.
            for _ in spans:
                queue.popleft()
            self.dropped_total += result.refused
            if result.refused >= len(spans):
                text = "the trace collector is not accepting traces; they are dropped, and nothing else is affected"
                self._warn("tracing.not_exported", text, result)
            elif result.refused or result.problem:
                self._warn("tracing.partly_refused", "the trace collector rejected some traces", result)

    def _warn(self, event: str, text: str, result: SpanExportResult) -> None:
        now = clocks.elapsed()
        if now - self._warned_at.get(event, float("-inf")) > WARNING_INTERVAL_S:
            self._warned_at[event] = now
            fields = {"spans": self.dropped_total, "refused": result.refused, "wait_s": result.wait_s}
            log.warning(text, extra={"event": event, "error": result.problem, **fields})

    async def close(self, timeout_s: float) -> None:
        """Export the remaining spans within `timeout_s`, and close. Call after `run` has ended."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._send()
        except TimeoutError:
            pass  # Unsent spans are logged below.
        finally:
            await self._exporter.close()
        if self._queue:
            fields = {"event": "tracing.not_sent", "spans": len(self._queue)}
            log.warning("the remaining traces were dropped at shutdown", extra=fields)
