"""HTTP access for the fetch subprocess. It uses the client of `http` steps, and only hosts the node allows."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final
from urllib.parse import quote

from node.features.templates.format.index import CatalogueRefused, bytes_max_of
from node.features.templates.messages import CatalogueFetchJob, FetchConnectDecision, FetchConnectRequest
from node.language.steps.base import HttpFailed, HttpRequest, HttpResponse
from node.worker.http_steps.client import AiohttpClient

request_s_max: Final = 300.0
"""The timeout for downloading a wheel or a Git pack."""
small_request_s_max: Final = 60.0
_CONCURRENCY: Final = 8
_BIG_BYTES: Final = 32 * 1024 * 1024
_ERROR_PAGE_BYTES: Final = 1024 * 1024  # an error page may be larger than the missing file


class HttpCatalogueSource:
    """Reads catalogue files over HTTP. Its methods block, and raise `CatalogueRefused` on failure."""

    def __init__(
        self,
        job: CatalogueFetchJob,
        runner: asyncio.Runner,
        authorize: Callable[[FetchConnectRequest], FetchConnectDecision],
    ) -> None:
        self._job = job
        self._runner = runner
        self._authorize = authorize
        self._client = AiohttpClient(proxies=job.proxies)
        self._admitted: dict[FetchConnectRequest, FetchConnectDecision] = {}
        self.base = job.address.rstrip("/") + "/"

    def send(self, url: str, headers: Mapping[str, str], body: bytes | None, bytes_max: int) -> HttpResponse:
        """Send a request and return the response, whatever its status."""
        return self._runner.run(self._send(url, headers, body, bytes_max))

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """Fetch files under the base URL concurrently, and call `take` for each, with None for a missing file."""
        left = iter(paths)

        async def work() -> None:
            for path in left:
                size_limit = max(bytes_max_of(path), _ERROR_PAGE_BYTES)
                response = await self._send(
                    self.base + quote(path), {"cache-control": "no-cache"}, None, size_limit
                )
                if response.status not in (200, 404, 410):
                    raise self.status_error(path, response.status)
                take(path, response.body if response.status == 200 else None)

        async def run_workers() -> None:
            try:
                async with asyncio.TaskGroup() as group:
                    for _ in range(_CONCURRENCY):
                        group.create_task(work(), name="catalogues.read")
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None

        self._runner.run(run_workers())

    def close(self) -> None:
        """Close the HTTP connections."""
        self._runner.run(self._client.close())

    def status_error(self, what: str, status: int) -> CatalogueRefused:
        """Return the error for an unexpected status. It reveals nothing else about the response."""
        advice = ""
        if status in (401, 403):
            advice = (
                ": check the credentials of its connection; Git expects a token as `password`, together "
                "with a `user`"
                if self._job.headers
                else ": if it is private, provide an http connection with the credentials (--connection)"
            )
        return CatalogueRefused(f"the server returned {status} for {what}{advice}")

    async def _send(
        self, url: str, headers: Mapping[str, str], body: bytes | None, size_limit: int
    ) -> HttpResponse:
        # after a Git redirect, later requests may go to another host
        auth_headers = self._job.headers if url.startswith(self.base) else {}
        request = HttpRequest(
            "GET" if body is None else "POST",
            url,
            self._job.rules,
            {**auth_headers, **headers},
            body,
            timeout_s=request_s_max if size_limit > _BIG_BYTES else small_request_s_max,
            response_bytes_max=size_limit,
            strict=True,
        )
        try:
            return await self._client(request, self._admit)
        except HttpFailed as error:
            raise CatalogueRefused(
                f"{url.removeprefix(self.base)[:300]} could not be fetched: {error.text}"
            ) from None

    async def _admit(self, scheme: str, host: str, port: int) -> list[str]:
        request = FetchConnectRequest(scheme, host, port)
        if request not in self._admitted:
            self._admitted[request] = self._authorize(request)
        if refusal := self._admitted[request].refusal:
            raise CatalogueRefused(refusal)
        return self._admitted[request].addresses
