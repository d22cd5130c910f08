"""The requests of the process that fetches: by the client of `http` steps, and where the node has said that they may
go."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final
from urllib.parse import quote

from node.features.templates.messages import Admitted, Job, MayConnect
from node.worker.http_client import AiohttpClient
from workflow.steps.base import HttpFailed, HttpRequest, HttpResponse
from workflow.templates.index import CatalogueRefused, bytes_max_of

request_s_max: Final = 300.0
"""For a wheel or a pack of Git."""
small_request_s_max: Final = 60.0
_AT_ONCE: Final = 8
_BIG_BYTES: Final = 32 * 1024 * 1024
_ERROR_PAGE_BYTES: Final = 1024 * 1024  # may stand where a smaller file is missing


class Requests:
    """Every method blocks, and raises CatalogueRefused."""

    def __init__(self, job: Job, runner: asyncio.Runner, ask: Callable[[MayConnect], Admitted]) -> None:
        self._job = job
        self._runner = runner
        self._ask = ask
        self._client = AiohttpClient(proxies=job.proxies)
        self._admitted: dict[MayConnect, Admitted] = {}
        self.base = job.address.rstrip("/") + "/"

    def send(self, url: str, headers: Mapping[str, str], body: bytes | None, bytes_max: int) -> HttpResponse:
        """Whatever its status."""
        return self._runner.run(self._send(url, headers, body, bytes_max))

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """Files below the address, several at once. None: there is no such file."""
        left = iter(paths)

        async def work() -> None:
            for path in left:
                most = max(bytes_max_of(path), _ERROR_PAGE_BYTES)
                answer = await self._send(self.base + quote(path), {"cache-control": "no-cache"}, None, most)
                if answer.status not in (200, 404, 410):
                    raise self.refusal_for(path, answer.status)
                take(path, answer.body if answer.status == 200 else None)

        async def together() -> None:
            try:
                async with asyncio.TaskGroup() as group:
                    for _ in range(_AT_ONCE):
                        group.create_task(work(), name="catalogues.read")
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None

        self._runner.run(together())

    def close(self) -> None:
        """Ends its connections."""
        self._runner.run(self._client.close())

    def refusal_for(self, what: str, status: int) -> CatalogueRefused:
        """Nothing of the answer is told but its status."""
        advice = ""
        if status in (401, 403):
            advice = (
                ": check the login of its connection; Git takes a token as `password`, with a `user`"
                if self._job.headers
                else ": if it is private, give a connection of type http that has the login (--connection)"
            )
        return CatalogueRefused(f"the server answers {status} for {what}{advice}")

    async def _send(
        self, url: str, headers: Mapping[str, str], body: bytes | None, most: int
    ) -> HttpResponse:
        login = (
            self._job.headers if url.startswith(self.base) else {}
        )  # a redirect of Git moves all that follows
        request = HttpRequest(
            "GET" if body is None else "POST",
            url,
            self._job.rules,
            {**login, **headers},
            body,
            timeout_s=request_s_max if most > _BIG_BYTES else small_request_s_max,
            response_bytes_max=most,
            strict=True,
        )
        try:
            return await self._client(request, self._admit)
        except HttpFailed as error:
            raise CatalogueRefused(
                f"{url.removeprefix(self.base)[:300]} was not fetched: {error.text}"
            ) from None

    async def _admit(self, scheme: str, host: str, port: int) -> list[str]:
        wish = MayConnect(scheme, host, port)
        if wish not in self._admitted:
            self._admitted[wish] = self._ask(wish)
        if refusal := self._admitted[wish].refusal:
            raise CatalogueRefused(refusal)
        return self._admitted[wish].addresses
