"""Spans on their way to a collector: OpenTelemetry's protocol (OTLP 1.x) over HTTP, in the messages that it publishes.

The only file that imports opentelemetry, and only where `--otlp` asks for it. Its SDK makes several objects of a span
before that is a message, and takes many times as long (docs/benchmarks.md); here a span is a tuple until it is written
into the request.
"""

from __future__ import annotations

import asyncio
import os
import random
import ssl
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

Kind = Literal["internal", "server", "client"]
_KINDS: Final[dict[Kind, Any]] = {
    "internal": trace_pb2.Span.SPAN_KIND_INTERNAL,
    "server": trace_pb2.Span.SPAN_KIND_SERVER,
    "client": trace_pb2.Span.SPAN_KIND_CLIENT,
}
_ENCODE_BATCH: Final = 64
"""Spans that are encoded in one turn of the loop: half a millisecond."""
_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})
"""Statuses after which the standard wants another try; all others are final."""
_PAUSE_S: Final = 1.0  # before the second try, then twice as long each time
RETRY_AFTER_S_MAX: Final = 300.0
"""A collector may ask to be left alone for so long; spans wait in the queue meanwhile."""
_RESPONSE_BYTES_MAX: Final = 64 * 1024
_PROBLEM_CHARS_MAX: Final = 500


class TraceSpan(NamedTuple):
    """Something that has ended. Ids are hex digits, times Unix seconds; `links` are spans of the same trace."""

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
    """What a collector says of a batch: how many spans it `refused`, and why ("": nothing to tell). With `rest_s` the
    batch is to come again, after so long and not before."""

    problem: str
    refused: int
    wait_s: float = 0.0


class OtlpExporter:
    """Somebody who takes spans. What it needs beside its address comes from the standard's variables."""

    def __init__(self, endpoint: str, identity: Mapping[str, str], timeout_s: float) -> None:
        """`identity`: attributes of this node; `timeout_s`: for all tries of one batch."""
        self._url = endpoint.rstrip("/") + "/v1/traces"
        self._timeout_s = timeout_s
        self._resource = Resource()
        _add_attributes(self._resource.attributes, identity)
        self._scope = InstrumentationScope(name="thaiyyal-node", version=identity.get("service.version", ""))
        self._headers = {"Content-Type": "application/x-protobuf", **_headers(_variable("HEADERS"))}
        certificate = _variable("CERTIFICATE")
        self._tls = ssl.create_default_context(cafile=certificate) if certificate else True
        self._session: aiohttp.ClientSession | None = None

    async def export(self, spans: Sequence[TraceSpan]) -> SpanExportResult:
        """What it says of them. Cancelled, it may have taken them: they then have the same ids again."""
        parts = []
        for start in range(0, len(spans), _ENCODE_BATCH):
            parts.append(self.encode(spans[start : start + _ENCODE_BATCH]))
            await asyncio.sleep(0)
        body = b"".join(parts)  # protobuf: messages behind each other are their union
        pause_s = _PAUSE_S
        result = SpanExportResult("it does not answer", len(spans))
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                while True:
                    result, is_final = await self._post(body, len(spans))
                    if is_final:
                        return result
                    if result.wait_s > deadline - asyncio.get_running_loop().time():
                        return result
                    spread_s = pause_s * random.uniform(0.8, 1.2)  # noqa: S311 - no secret
                    await asyncio.sleep(max(spread_s, result.wait_s))
                    pause_s *= 2
        except TimeoutError:
            return result._replace(wait_s=0.0)

    async def _post(self, body: bytes, count: int) -> tuple[SpanExportResult, bool]:
        """What it says, and whether another try is of no use."""
        if self._session is None:
            self._session = aiohttp.ClientSession(trust_env=True)
        try:
            async with self._session.post(
                self._url, data=body, headers=self._headers, ssl=self._tls, allow_redirects=False
            ) as response:
                if response.status < 300:
                    return _parse_partial_success(await response.content.read(_RESPONSE_BYTES_MAX)), True
                problem = f"it answers with status {response.status}"
                if response.status not in _RETRYABLE_STATUSES:
                    return SpanExportResult(problem, count), True
                wait_s = min(retry_after_s(response.headers, lambda: datetime.now(UTC)), RETRY_AFTER_S_MAX)
                return SpanExportResult(problem, count, wait_s), False
        except (aiohttp.ClientError, OSError) as error:
            return SpanExportResult(str(error) or type(error).__name__, count), False

    def encode(self, spans: Sequence[TraceSpan]) -> bytes:
        """An ExportTraceServiceRequest."""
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
        """Nothing more is sent."""
        if self._session is not None:
            await self._session.close()


def _parse_partial_success(body: bytes) -> SpanExportResult:
    """Of an answer that is a success: `partial_success` names what was not taken, or warns."""
    try:
        partly = ExportTraceServiceResponse.FromString(body).partial_success
    except DecodeError:  # some answer in JSON, or with a page of a proxy: the status counts
        return SpanExportResult("", 0)
    return SpanExportResult(partly.error_message[:_PROBLEM_CHARS_MAX], max(0, partly.rejected_spans))


def _add_attributes(pairs: Any, attributes: Mapping[str, Any]) -> None:
    """Write texts and integers, which are all that we tell."""
    for key, value in attributes.items():
        if type(value) is str:
            pairs.add(key=key).value.string_value = value
        else:
            pairs.add(key=key).value.int_value = value


def _variable(name: str) -> str:
    """`OTEL_EXPORTER_OTLP_…`; what is for traces alone comes first."""
    return os.environ.get(f"OTEL_EXPORTER_OTLP_TRACES_{name}") or os.environ.get(
        f"OTEL_EXPORTER_OTLP_{name}", ""
    )


def _headers(text: str) -> dict[str, str]:
    """Of `name=value,name=value`, encoded as in a URL."""
    pairs = [pair.partition("=") for pair in text.split(",") if "=" in pair]
    return {unquote(name).strip(): unquote(value).strip() for name, _, value in pairs}
