"""The HTTP client through which the steps of all three engines call the service. It needs only the standard library."""

import asyncio
import json
import os
from typing import Any
from urllib.parse import urlencode, urlsplit


class Refused(Exception):
    """The service refused the request, which therefore had no effect."""


async def send(method: str, url: str, what: str, key: str) -> Any:
    """Send a read (GET) or a write (POST), and return the JSON of the response. Cancelling closes the connection."""
    target = urlsplit(url)
    reader, writer = await asyncio.open_connection(target.hostname, target.port)
    try:
        line = f"{method} {target.path}?{urlencode({'what': what})} HTTP/1.0"
        writer.write(f"{line}\r\nIdempotency-Key: {key}\r\nX-Pid: {os.getpid()}\r\n\r\n".encode())
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    if head.split()[1] != b"200":
        raise Refused(json.loads(body))
    return json.loads(body)
