"""Exports spans to a collector with OTLP 1.x over HTTP, using OpenTelemetry's protobuf messages.

This is the only module that imports `opentelemetry`, and it is loaded only with `--otlp`. It avoids the SDK, which
creates several objects per span and is many times slower (docs/internals/benchmarks.md). Here, a span stays a tuple
until it is written into the request.
"""

from __future__ import annotations

import asyncio
import math
import os
import random
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal, NamedTuple
from urllib.parse import unquote

import aiohttp
from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1 import trace_pb2

from node.language.steps.retry_after import retry_after_s
from thaiyyal._backoff import Backoff
from thaiyyal._tls import client_context, system_context

Kind = Literal["internal", "server", "client"]
_KINDS: Final[dict[Kind, Any]] = {
    "internal": trace_pb2.Span.SPAN_KIND_INTERNAL,
    "server": trace_pb2.Span.SPAN_KIND_SERVER,
    "client": trace_pb2.Span.SPAN_KIND_CLIENT,
}
_ENCODE_BATCH: Final = 64
"""The number of spans that are encoded per loop iteration, which takes about half a millisecond."""
_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})
"""The statuses that OTLP defines as retryable. All others are final."""
_PAUSE_S: Final = 1.0  # before the second try, then twice as long each time
RETRY_AFTER_S_MAX: Final = 300.0
"""The longest Retry-After that is honored. Spans wait in the queue during that time."""
_RESPONSE_BYTES_MAX: Final = 64 * 1024
_PROBLEM_CHARS_MAX: Final = 500


class TraceSpan(NamedTuple):
    """A finished span. IDs are hexadecimal, times are Unix seconds, and `links` are spans of the same trace."""

    name: str
    trace_id: str
    span_id: str
    parent_id: str | None
    start: float
    end: float
    kind: Kind
    attributes: Mapping[str, Any]
    links: Sequence[str]
    error: str
    state: str  # `tracestate`


class SpanExportResult(NamedTuple):
    """The result of exporting a batch: how many spans were `refused`, and the `problem`, if any.

    If `wait_s` is set, the batch must be sent again, but not before that time has passed.
    """

    problem: str
    refused: int
    wait_s: float = 0.0


class OtlpExporter:
    """Sends spans to a collector. Headers and certificates come from the standard environment variables."""

    def __init__(self, endpoint: str, identity: Mapping[str, str], timeout_s: float) -> None:
        """Create the exporter. `identity` describes this node, and `timeout_s` covers all tries of a batch."""
        self._url = endpoint.rstrip("/") + "/v1/traces"
        self._timeout_s = timeout_s
        self._resource = Resource()
        _add_attributes(self._resource.attributes, identity)
        self._scope = InstrumentationScope(name="thaiyyal-node", version=identity.get("service.version", ""))
        self._headers = {"Content-Type": "application/x-protobuf", **_headers(_variable("HEADERS"))}
        certificate = _variable("CERTIFICATE")
        self._tls = client_context(cafile=certificate) if certificate else system_context()
        self._session: aiohttp.ClientSession | None = None

    async def export(self, spans: Sequence[TraceSpan]) -> SpanExportResult:
        """Send a batch, with retries. After a cancellation it may have arrived, and a resend has the same IDs."""
        parts = []
        for start in range(0, len(spans), _ENCODE_BATCH):
            parts.append(self.encode(spans[start : start + _ENCODE_BATCH]))
            await asyncio.sleep(0)
        body = b"".join(parts)  # Concatenating protobuf messages merges them.
        backoff = Backoff(_PAUSE_S, math.inf)
        result = SpanExportResult("it did not respond", len(spans))
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                while True:
                    result, is_final = await self._post(body, len(spans))
                    if is_final:
                        return result
                    if result.wait_s > deadline - asyncio.get_running_loop().time():
                        return result
                    spread_s = backoff.advance() * random.uniform(0.8, 1.2)  # noqa: S311 - no secret
                    await asyncio.sleep(max(spread_s, result.wait_s))
        except TimeoutError:
            return result._replace(wait_s=0.0)

    async def _post(self, body: bytes, count: int) -> tuple[SpanExportResult, bool]:
        """Send one request. Return its result, and whether that is final."""
        if self._session is None:
            self._session = aiohttp.ClientSession(trust_env=True)
        try:
            async with self._session.post(
                self._url, data=body, headers=self._headers, ssl=self._tls, allow_redirects=False
            ) as response:
                if response.status < 300:
                    return _parse_partial_success(await response.content.read(_RESPONSE_BYTES_MAX)), True
                problem = f"it returned status {response.status}"
                if response.status not in _RETRYABLE_STATUSES:
                    return SpanExportResult(problem, count), True
                wait_s = min(retry_after_s(response.headers, lambda: datetime.now(UTC)), RETRY_AFTER_S_MAX)
                return SpanExportResult(problem, count, wait_s), False
        except (aiohttp.ClientError, OSError) as error:
            return SpanExportResult(str(error) or type(error).__name__, count), False

    def encode(self, spans: Sequence[TraceSpan]) -> bytes:
        """Encode the spans as an `ExportTraceServiceRequest`."""
        request = ExportTraceServiceRequest()
        scope_spans = request.resource_spans.add(resource=self._resource).scope_spans.add(scope=self._scope)
        add = scope_spans.spans.add
        for name, trace_id, span_id, parent_id, start, end, kind, attributes, links, error, state in spans:
            trace = bytes.fromhex(trace_id)
            span = add(
                name=name,
                trace_id=trace,
                span_id=bytes.fromhex(span_id),
                start_time_unix_nano=int(start * 1e9),
                end_time_unix_nano=int(max(start, end) * 1e9),
                kind=_KINDS[kind],
                trace_state=state,
            )
            if parent_id is not None:
                span.parent_span_id = bytes.fromhex(parent_id)
            _add_attributes(span.attributes, attributes)
            for link in links:
                span.links.add(trace_id=trace, span_id=bytes.fromhex(link))
            if error:
                span.attributes.add(key="error.type").value.string_value = error
                span.status.code = trace_pb2.Status.STATUS_CODE_ERROR
                span.status.message = error
        encoded: bytes = request.SerializeToString()
        return encoded

    async def close(self) -> None:
        """Close the HTTP session."""
        if self._session is not None:
            await self._session.close()


def _parse_partial_success(body: bytes) -> SpanExportResult:
    """Read the rejected spans or the warning from `partial_success` in a successful response."""
    try:
        partly = ExportTraceServiceResponse.FromString(body).partial_success
    except DecodeError:  # The body may be JSON or a proxy's page. Trust the status.
        return SpanExportResult("", 0)
    return SpanExportResult(partly.error_message[:_PROBLEM_CHARS_MAX], max(0, partly.rejected_spans))


def _add_attributes(pairs: Any, attributes: Mapping[str, Any]) -> None:
    """Add the attributes to a message. They are always strings or integers."""
    for key, value in attributes.items():
        if type(value) is str:
            pairs.add(key=key).value.string_value = value
        else:
            pairs.add(key=key).value.int_value = value


def _variable(name: str) -> str:
    """Return an `OTEL_EXPORTER_OTLP_…` variable, preferring its `TRACES_` variant."""
    return os.environ.get(f"OTEL_EXPORTER_OTLP_TRACES_{name}") or os.environ.get(
        f"OTEL_EXPORTER_OTLP_{name}", ""
    )


def _headers(text: str) -> dict[str, str]:
    """Parse URL-encoded headers of the form `name=value,name=value`."""
    pairs = [pair.partition("=") for pair in text.split(",") if "=" in pair]
    return {unquote(name).strip(): unquote(value).strip() for name, _, value in pairs}
