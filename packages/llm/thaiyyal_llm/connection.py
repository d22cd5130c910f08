"""The connection to an OpenAI-compatible service.

The `openai` library builds the request bodies. The URL and the headers come only from the connection.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

import httpx2
import openai

from thaiyyal import Connection, ConnectionFailed, Secret, StepContext, StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sockets import Unanswered, excerpt
from thaiyyal_kit.tls import Tls
from thaiyyal_kit.web import Answer, Web, checked_headers, header_key
from thaiyyal_llm import ollama
from thaiyyal_llm.metering import meter_tokens

answer_bytes_max: Final = 24 << 20  # Numbers are about three times larger in JSON than in a result.
_PROBE_TIMEOUT_S: Final = 10
_PROBE_BYTES_MAX: Final = 4096
_WRONG_KEY: Final = re.compile(rb"(?i)api[ _]key[ _](not valid|invalid|expired)|(valid|incorrect) api key")


class Llm(Connection):
    """A language model with an OpenAI-compatible API, such as OpenAI, llama.cpp, vLLM or Ollama.

    Attributes:
        url: The base URL, without /chat/completions, such as https://api.openai.com/v1.
        token: The API key.
        model: The default model for steps that do not name one.
        headers: Additional request headers. They are not treated as secrets.
        tls: Whether to verify the server's certificate for an https URL.
        ca: The certificate of a private CA, as PEM text.
        timeout_s: The timeout for each response, in seconds.
        allow_truncation: Use Ollama even if a proxy blocks its native API. It then truncates long input silently.
    """

    url: str
    token: Secret | None = None
    model: str | None = None
    headers: dict[str, str] | None = None
    tls: Tls = "verify"
    ca: str | None = None
    timeout_s: float = 300
    allow_truncation: bool = False

    async def open(self) -> None:
        self._headers = {"content-type": "application/json", "accept": "application/json"}
        self._headers |= checked_headers(self.headers or {}, field="headers")
        if self.token:
            self._headers |= checked_headers({"authorization": f"Bearer {self.token}"}, field="token")
        self.web = Web(self, self.url, tls=self.tls, ca=self.ca, timeout_s=self.timeout_s)
        self._url = httpx2.URL(self.url)
        transport = _Transport(self.web, self._url, self._headers, self.allow_truncation)
        self.api = openai.AsyncOpenAI(
            base_url=self._url.copy_with(query=None),
            default_query=dict(self._url.params),
            api_key="never sent",
            max_retries=0,
            http_client=httpx2.AsyncClient(transport=transport, trust_env=False),
        )

    async def close(self) -> None:
        await self.api.close()
        await self.web.close()

    async def test(self) -> str:
        """Send an empty chat request, which is free and checks the token.

        Listing the models often does not check it.
        """
        url = self._url.copy_with(path=f"{self._url.path.rstrip('/')}/chat/completions")
        answer = await self.web.request("POST", str(url), self._headers, b"{}")
        if answer.status < 300:
            raise self.not_understood()
        if answer.status not in (400, 422) or _is_key_refused(answer):
            raise _failure(self.web, answer)
        return f"{self.web.host} takes requests, {self.web.security}"

    async def ask(
        self, create: Callable[..., Awaitable[Any]], model: str | None, ctx: StepContext, **fields: Any
    ) -> Any:
        """Make a raw call of `api`, meter its tokens, and return its JSON. Fields that are None are omitted."""
        if not (model := model or self.model):
            raise invalid("no model is named: give model, in the step or in its connection")
        given = {name: value for name, value in fields.items() if value is not None}
        try:
            answer = await create(model=model, extra_headers={"idempotency-key": header_key(ctx)}, **given)
        except openai.APIConnectionError as error:
            raise error.__cause__ or error from None
        try:
            response = json.loads(answer.content)
        except ValueError, RecursionError:
            raise self.not_understood() from None
        if not isinstance(response, dict):
            return response
        if is_native := answer.http_response.extensions["is_native_ollama"]:
            response = ollama.openai_response(response)
        meter_tokens(ctx, response)  # The service bills the tokens even if the step rejects the response.
        if (
            not (is_native or self.allow_truncation)
            and response.get("system_fingerprint") == ollama.FINGERPRINT
        ):
            raise _may_truncate()
        return response

    def not_understood(self) -> ConnectionFailed:
        text = f"{self.web.host} does not respond like OpenAI's API: check url, which usually ends with /v1"
        return ConnectionFailed(text, field="url", retryable=False)


class _Transport(httpx2.AsyncBaseTransport):
    """Sends requests without the library's headers, which can contain values from environment variables."""

    def __init__(self, web: Web, url: httpx2.URL, headers: dict[str, str], allow_truncation: bool) -> None:
        self._web = web
        self._allow_truncation = allow_truncation
        self._headers = headers
        base = str(url).rstrip("/")
        self._root = base.removesuffix("v1")
        self._is_ollama = None if base.endswith("/v1") and not url.query else False
        self._probe_lock = asyncio.Lock()

    async def _detect_ollama(self) -> bool:
        """Return whether the service is Ollama. Concurrent requests share one probe."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_PROBE_TIMEOUT_S), self._probe_lock:
                if self._is_ollama is None:
                    await self._probe()
        return bool(self._is_ollama)

    async def _probe(self) -> None:
        """Request the home page, and record whether it is Ollama's. An outage leaves that undecided."""
        try:
            answer = await self._web.request("GET", self._root, self._headers, b"", _PROBE_BYTES_MAX)
        except ConnectionFailed:
            raise
        except Unanswered:
            return
        except StepFailed:  # The response is too large, so it is some other service's home page.
            self._is_ollama = False
            return
        if answer.status < 500 and answer.status not in (408, 429):
            self._is_ollama = answer.body == ollama.GREETING

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        headers = self._headers | {"idempotency-key": request.headers["idempotency-key"]}
        body = await request.aread()
        if is_ollama := await self._detect_ollama():
            path, native = ollama.native_request(json.loads(body))
            native_body = json.dumps(native).encode()
            answer = await self._web.request(
                "POST", self._root + path, headers, native_body, answer_bytes_max
            )
            is_ollama = not _is_blocked_by_proxy(answer)
            if not is_ollama and not self._allow_truncation:
                raise _may_truncate()
        if not is_ollama:
            answer = await self._web.request("POST", str(request.url), headers, body, answer_bytes_max)
            # A chat response identifies the service if the probe could not. Embeddings have no fingerprint.
            is_chat = answer.status < 300 and request.url.path.endswith("/chat/completions")
            if self._is_ollama is None and is_chat and ollama.FINGERPRINT.encode() not in answer.body:
                self._is_ollama = False
        if is_ollama and answer.status == 400 and b"context" in answer.body:
            text = (
                f"the input does not fit into the model's context ({excerpt(answer.body)}): "
                "shorten it, or raise Ollama's context length"
            )
            raise StepFailed(text, code="refused", retryable=False)
        if _is_model_missing(answer):
            text = f"{self._web.host} answers 404 ({excerpt(answer.body)}): check model"
            raise StepFailed(text, code="not_found", retryable=False)
        if answer.status >= 300:
            raise _failure(self._web, answer)
        return httpx2.Response(
            answer.status,
            headers={"content-type": "application/json"},
            content=answer.body,
            extensions={"is_native_ollama": is_ollama},
        )


def _may_truncate() -> ConnectionFailed:
    text = (
        "Ollama's native API is not reachable at this URL, and its other API silently truncates long input: connect to "
        "Ollama directly, or let the proxy forward /, /api/chat and /api/embed. "
        "To accept truncation, set allow_truncation"
    )
    return ConnectionFailed(text, field="url", retryable=False)


def _failure(web: Web, answer: Answer) -> StepFailed:
    if _is_key_refused(answer):
        text = f"{web.host} answers 400 ({excerpt(answer.body)}): check token"
        return ConnectionFailed(text, field="token", retryable=False)
    return web.failure(answer, credential="token")


def _is_key_refused(answer: Answer) -> bool:
    """Return whether the service reports a wrong API key with the status 400, as Gemini does."""
    return answer.status == 400 and _WRONG_KEY.search(answer.body) is not None


def _is_model_missing(answer: Answer) -> bool:
    return answer.status == 404 and b"model" in answer.body.lower()


def _is_blocked_by_proxy(answer: Answer) -> bool:
    """Return whether a request to the native API was refused or redirected before it reached Ollama."""
    is_refused = 300 <= answer.status < 400 or answer.status in (401, 403, 404, 405)
    return is_refused and not _is_model_missing(answer)
