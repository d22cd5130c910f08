"""Defines `ApiRequest`, the HTTP request that the server and the handlers see."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from aiohttp import HttpVersion11, web


class ApiRequest(web.BaseRequest):
    """An aiohttp request with a request id."""

    request_id: str = ""
    taken: bytes | None = None
    """The body, once it has been read."""
    is_last: bool = False
    """Whether the server closes the connection after its response."""

    def peer_certificate(self) -> Mapping[str, Any] | None:
        """Return the verified client certificate, or None if there is none or the connection has no TLS."""
        transport = self.transport
        ssl_object = transport.get_extra_info("ssl_object") if transport is not None else None
        return ssl_object.getpeercert() if ssl_object is not None else None

    def invite_body(self) -> None:
        """Send `100 Continue` if the client expects it. An HTTP/1.0 client would mistake it for the response."""
        waits = self.headers.get("Expect", "").lower() == "100-continue" and self.version >= HttpVersion11
        if waits and self.transport is not None:
            self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def get(self, key: Any, default: Any = None) -> Any:
        """Expose `request_id` to the reply classes, which do not know this class."""
        return self.request_id if key == "request_id" else default
