"""Posts audit records as JSON lines, or to an OpenTelemetry collector. A 2xx status confirms delivery.

A request that is rejected for its content is bisected to find the offending records. They count as rejected only if the
receiver accepts another message and then rejects them again. A receiver that accepts nothing is misconfigured or
temporarily failing, so the stream waits.
"""

from __future__ import annotations

import asyncio
import math
from bisect import bisect_right
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from itertools import accumulate
from typing import Final

from node.features.audit.streams import otlp_logs
from node.features.audit.streams.destinations import describe_url_refusal
from node.features.audit.streams.formatter import parse_record_number
from node.features.audit.streams.progress import RejectedRecords
from node.features.audit.streams.sink import (
    SinkConfig,
    SinkUnavailable,
    describe_connection_error,
    in_flight_bytes_max,
    sanitize_response,
    tls_context,
)
from node.language.steps.base import HttpFailed, HttpRequest, HttpResponse
from node.language.steps.retry_after import retry_after_s
from node.worker.http_steps.client import AiohttpClient
from thaiyyal._backoff import backoff_s

retry_after_s_max: Final = 3600.0
"""The longest `Retry-After` delay that is honored."""
_CONTENT_REJECTIONS: Final = frozenset({400, 413, 422})
_TOO_LARGE: Final = 413
_TOO_MANY: Final = 429
_WAITS_MAX: Final = 3
"""The number of in-place retries after status 429, which avoid resending the batch's earlier requests."""
_SUSPECTS_MAX: Final = 8
"""The number of rejected records after which the sink checks whether the receiver accepts anything."""
_BYTES_MAX: Final = in_flight_bytes_max - 1000  # Leaves space for the envelope.
_BYTES_MIN: Final = 16_000
_GROW_AFTER: Final = 100  # Successful requests.
_RESPONSE_BYTES_MAX: Final = 1 << 20
# Errors of the HTTP client.
_READABLE_ERROR_PREFIXES: Final = ("the proxy", "malformed HTTP", "response too large")


class RequestSizer:
    """Adapts the request size to a receiver, and persists across the sinks of a stream.

    The size is halved when a request is too large or times out, and doubled after many successes.
    """

    def __init__(self) -> None:
        self.size = _BYTES_MAX
        self._successes = 0

    def shrink(self, size: int) -> None:
        """Lower the limit after a request of `size` bytes was too large or too slow."""
        if size > _BYTES_MIN:
            self.size, self._successes = max(_BYTES_MIN, min(self.size, size // 2)), 0

    def record_success(self) -> None:
        """Count a successful request, and periodically double the limit."""
        self._successes += 1
        if self._successes % _GROW_AFTER == 0:
            self.size = min(_BYTES_MAX, 2 * self.size)


class HttpSink:
    """An `AuditSink` that sends HTTP POST requests."""

    confirms = True

    def __init__(self, config: SinkConfig, sizer: RequestSizer) -> None:
        self._config = config
        self._sizer = sizer
        self._is_otlp = config.address.protocol == "otlp"
        self._client: AiohttpClient | None = None
        self._certificate = ""
        self._secret = ""

    def frame_records(self, texts: Sequence[bytes], bodies: Sequence[bytes]) -> Sequence[bytes]:
        """Return the records as OTLP log records or JSON lines."""
        return otlp_logs.encode_records(texts, bodies) if self._is_otlp else bodies

    def frame_mark(self, at: int, body: bytes) -> bytes:
        """Return the mark as an OTLP log record or a JSON line."""
        return otlp_logs.encode_mark(at, body) if self._is_otlp else body

    async def send(
        self, texts: Sequence[bytes], messages: Sequence[bytes], mark: Callable[[], bytes]
    ) -> list[RejectedRecords]:
        """Post the messages and return the rejections, isolating them by bisection."""
        refused: list[RejectedRecords] = []
        suspects: list[int] = []
        pending, accepted = [(0, len(messages))], b""
        while pending:
            start, end = pending.pop()
            fitting = start + self._count_fitting(messages[start:end])
            if fitting < end:
                pending.append((fitting, end))
                end = fitting
            response = await self._post(messages[start:end])
            if response.status not in _CONTENT_REJECTIONS:
                accepted = messages[start]
                refused += self._refusals(response, texts[start:end])
            elif end - start > 1:
                pending += [((start + end) // 2, end), (start, (start + end) // 2)]
            else:
                suspects.append(start)
            if suspects and (len(suspects) >= _SUSPECTS_MAX or not pending):
                await self._probe_receiver(mark(), accepted)
                for at in suspects:
                    refused += self._refusals(await self._post([messages[at]]), [texts[at]])
                suspects = []
        return refused

    async def _probe_receiver(self, mark: bytes, accepted: bytes) -> None:
        """Raise `SinkUnavailable` unless the receiver accepts a probe.

        Some receivers reject marks, so a previously `accepted` record is also tried, if there is one.
        """
        for message in filter(None, (mark, accepted)):
            response = await self._post([message])
            if response.status not in _CONTENT_REJECTIONS:
                return
        raise SinkUnavailable(
            f"the receiver rejects both records and a test message: {self._describe_response(response)}"
        )

    def _refusals(self, response: HttpResponse, texts: Sequence[bytes]) -> list[RejectedRecords]:
        """Return the rejections in a response. OTLP forbids resending the records that a partial success rejects."""
        if response.status in _CONTENT_REJECTIONS:
            count, reason = len(texts), self._describe_response(response)
        else:
            count, reason = otlp_logs.parse_rejections(response.body) if self._is_otlp else (0, "")
        first, last = parse_record_number(texts[0]), parse_record_number(texts[-1])
        return [RejectedRecords(first, last, min(count, len(texts)), self._sanitize(reason))] if count else []

    def _count_fitting(self, messages: Sequence[bytes]) -> int:
        """Return how many messages fit into a request, at least one. Each needs an extra byte for its newline."""
        if sum(map(len, messages)) + len(messages) <= self._sizer.size:
            return len(messages)
        return max(1, bisect_right(list(accumulate(len(each) + 1 for each in messages)), self._sizer.size))

    async def send_mark(self, message: bytes) -> None:
        """Post a mark. A rejection is ignored, because some receivers accept only records."""
        await self._post([message])

    def check(self) -> None:
        """Do nothing, because each request detects its own failure."""

    async def settle(self) -> None:
        """Do nothing, because each response confirms delivery."""

    async def close(self) -> None:
        """Close the HTTP client."""
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    async def _post(self, messages: Sequence[bytes]) -> HttpResponse:
        """Post messages and return a success or a content rejection. Raises `SinkUnavailable` otherwise."""
        config = self._config
        body = (
            otlp_logs.encode_request(config.cluster_id, messages)
            if self._is_otlp
            else b"\n".join([*messages, b""])
        )
        for waits in range(_WAITS_MAX + 1):
            response = await self._request(body)
            delay_s = min(retry_after_s(response.headers, lambda: datetime.now(UTC)), retry_after_s_max)
            if response.status != _TOO_MANY or delay_s > config.response_timeout_s or waits == _WAITS_MAX:
                break
            await asyncio.sleep(delay_s or backoff_s(waits, 1.0, math.inf))
        if response.status == _TOO_LARGE and len(messages) > 1:
            self._sizer.shrink(len(body))
        elif 200 <= response.status < 300:
            self._sizer.record_success()
        elif response.status not in _CONTENT_REJECTIONS:
            raise SinkUnavailable(f"the receiver returned {self._describe_response(response)}", delay_s)
        return response

    async def _request(self, body: bytes) -> HttpResponse:
        config, client = self._config, await self._ensure_client()
        headers = {
            "Content-Type": "application/x-protobuf" if self._is_otlp else "application/x-ndjson",
            "X-Thaiyyal-Cluster": config.cluster_id,
        }
        self._secret = config.secret(config.spec.header_secret).strip()
        if not self._secret.isprintable():
            raise SinkUnavailable(
                f"the secret {config.spec.header_secret} must be a single line, because it is sent as a header"
            )
        if self._secret:
            headers[config.spec.header] = self._secret
        request = HttpRequest(
            "POST",
            config.address.url,
            config.url_settings,
            headers,
            body,
            2 * config.response_timeout_s,
            0,
            _RESPONSE_BYTES_MAX,
            True,
        )
        try:
            async with asyncio.timeout(config.response_timeout_s):
                return await client(request, self._admit)
        except TimeoutError:
            self._sizer.shrink(len(body))
            raise SinkUnavailable(
                f"the receiver did not respond for {config.response_timeout_s:g} s"
            ) from None
        except HttpFailed as error:
            raise SinkUnavailable(self._describe_failure(error)) from None

    async def _ensure_client(self) -> AiohttpClient:
        config = self._config
        certificate = config.secret(config.spec.certificate_secret)
        if self._client is None or certificate != self._certificate:
            await self.close()
            tls: object = True
            try:
                if config.address.has_tls:
                    tls = await asyncio.to_thread(tls_context, config.spec.ca, certificate)
            except ValueError as error:
                raise SinkUnavailable(str(error)) from None
            self._client, self._certificate = AiohttpClient(ssl=tls, proxies=config.proxies), certificate
        return self._client

    async def _admit(self, scheme: str, host: str, port: int) -> list[str] | None:
        return await self._config.admit(bool(self._config.proxies.for_host(scheme, host, port)))

    def _sanitize(self, text: str) -> str:
        return sanitize_response(text, self._secret, self._config.address.path_and_query)

    def _describe_response(self, response: HttpResponse) -> str:
        text = self._sanitize(response.body[:100_000].decode("utf-8", "replace"))
        return f"status {response.status}" + (f" ({text})" if text else "")

    def _describe_failure(self, error: HttpFailed) -> str:
        """Describe a failed request without its URL, whose path may be a secret."""
        if error.text.startswith("URL validation failed"):
            return describe_url_refusal(error)
        text = error.text.partition('": ')[2] or error.text
        if text.startswith("too many redirects"):
            return (
                "the receiver returned a redirect, which streams do not follow; use the redirect's URL for "
                "the stream"
            )
        if text.startswith(_READABLE_ERROR_PREFIXES):
            return self._sanitize(text)
        config = self._config
        lacks_one = config.address.has_tls and not config.spec.certificate_secret
        return describe_connection_error(error, may_lack_certificate=lacks_one)
