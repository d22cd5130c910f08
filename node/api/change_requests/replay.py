"""Presents a captured call to a handler as if it had just arrived."""

from __future__ import annotations

from typing import Any, Final

from aiohttp import HttpVersion11
from multidict import CIMultiDict
from yarl import URL

from node.api.change_requests.capture import CapturedCall


class ReplayedRequest:
    """The parts of `ApiRequest` that handlers and the server use, built from a captured call."""

    version: Final = HttpVersion11
    scheme: Final = "http"

    def __init__(self, captured: CapturedCall, request_id: str) -> None:
        self.method = captured.method
        self.rel_url = URL(captured.target, encoded=True)
        self.raw_path = captured.target
        self.headers = CIMultiDict(captured.headers)
        if captured.content_type:
            self.headers["Content-Type"] = captured.content_type
        self.content = _BufferedBody(captured.body)
        self.content_length = len(captured.body)
        self.body_exists = bool(captured.body)
        self.request_id = request_id
        self.remote = ""
        self.taken: bytes | None = None

    def invite_body(self) -> None:
        """Do nothing, because the body is already in memory."""

    def get(self, key: Any, default: Any = None) -> Any:
        """See ApiRequest."""
        return self.request_id if key == "request_id" else default


class _BufferedBody:
    """The stream reader interface for a body that is already in memory."""

    def __init__(self, body: bytes) -> None:
        self._body = body

    def is_eof(self) -> bool:
        """Return True, because the whole body is available."""
        return True

    def read_nowait(self, n: int = -1) -> bytes:
        """Return the whole body on the first call, and nothing afterwards."""
        body, self._body = self._body, b""
        return body

    async def readany(self) -> bytes:
        """Return the whole body as one chunk."""
        return self.read_nowait()
