"""The `http` step of language version 1, which sends a GET to a fixed URL through `Services.http`."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import datetime

from node.language.steps.base import (
    Field,
    HttpFailed,
    HttpRequest,
    HttpResponse,
    RunState,
    Services,
    Step,
    StepFailed,
    StepType,
)
from node.language.steps.http_refusals import is_refusal
from node.language.steps.json_text import JsonError, decode_numbers
from node.language.steps.retry_after import retry_after_s
from node.language.values import Value
lazy from node.language.steps.url_rules import UrlRefused, check_url


async def run_http(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return a 2xx response as JSON (with `json.Number` numbers) or text. Any other status fails the step.

    The address rules also apply when `http_client_uid` is set. In the original engine, an unknown value disables them.
    """
    assert step.data is not None
    settings = services.settings
    if not settings.allow_http:
        raise StepFailed(
            "HTTP requests are not allowed (AllowHTTP=false). Enable AllowHTTP in config to make HTTP requests",
            retryable=False,
        )
    state.http_calls += 1
    limit = settings.max_http_calls_per_exec
    if 0 < limit < state.http_calls:
        raise StepFailed(
            f"maximum HTTP calls per execution exceeded: {state.http_calls} (limit: {limit})", retryable=False
        )
    url = step.data["url"]
    try:
        check_url(url, settings)
    except UrlRefused as error:
        raise StepFailed(f"URL validation failed: {error}", retryable=False) from None
    if services.http is None:
        raise StepFailed("HTTP request failed: this process has no HTTP client", code="no_http_client")
    request = HttpRequest(
        "GET",
        url,
        settings,
        timeout_s=settings.http_timeout_ns / 1e9,
        redirects_max=settings.max_http_redirects,
        response_bytes_max=settings.max_response_size,
    )
    try:
        response = await services.http(request)
    except HttpFailed as error:
        raise StepFailed(
            error.text, code=error.code or "step_failed", retryable=error.retryable, in_doubt=error.in_doubt
        ) from error
    return response_value(response, services.now)


def response_value(response: HttpResponse, now: Callable[[], datetime]) -> Value:
    """Convert a response to a step result. Raises `StepFailed` for a non-2xx status or invalid JSON."""
    if not 200 <= response.status < 300:
        retryable = response.status in (408, 425, 429) or response.status >= 500
        raise StepFailed(
            f"HTTP request returned error status: {response.status}",
            retryable=retryable,
            retry_after_s=retry_after_s(response.headers, now) if retryable else 0,
            in_doubt=not is_refusal(response),
        )
    text = response.body.decode("utf-8", "replace")
    content_type = response.headers.get("content-type", "")
    if _declares_json(content_type):
        try:
            return decode_numbers(text)
        except JsonError as error:
            raise StepFailed(f"failed to parse JSON response: {error}", in_doubt=True) from None
    if not content_type and text.lstrip(" \t\r\n")[:1] in ("{", "["):
        try:
            return decode_numbers(text)
        except JsonError:
            return text
    return text


def _declares_json(content_type: str) -> bool:
    media_type = re.split("[;,]", content_type)[0].strip().lower()  # a repeated header uses its first value
    return media_type == "application/json" or (
        media_type.startswith("application/") and media_type.endswith("+json")
    )


STEP_TYPES = (
    StepType(
        "http",
        (Field("url", "string", required=True), Field("http_client_uid", "string")),
        "read",
        run_http,
        "HTTPData",
    ),
)
