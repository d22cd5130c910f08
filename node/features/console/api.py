"""The routes of the web console: its page at `/`, its assets, and the stream that tells it to refresh."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from typing import Final

from node.api.call import Call
from node.api.responses.event_streams import event_stream
from node.api.responses.negotiation import etag_matches, parse_accept_header
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.authorization.permissions import Permission
from node.coordinator.engine import Engine, ForwardingEngine
from node.features.console import manual
from node.features.console.files import StaticFile, read_files

TAG: Final = "node"

# The page loads everything from this node, and allows no inline scripts, plug-ins or framing. `blob:` is for images
# that the page fetches itself, because only its own requests carry credentials. Images cannot run scripts.
PAGE_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; font-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_PAGE_HEADERS: Final = (
    f"Content-Security-Policy: {PAGE_POLICY}\r\nReferrer-Policy: no-referrer\r\nX-Frame-Options: DENY\r\n"
    "Cross-Origin-Opener-Policy: same-origin\r\nVary: Accept, Accept-Encoding\r\n"
).encode()
_FILE_HEADERS: Final = b"Vary: Accept-Encoding\r\n"
_CACHE_FOREVER: Final = "public, max-age=31536000, immutable"  # Asset names contain their hash.

# The poll interval of the local replica, and so the longest delay of a notification.
REPLICA_POLL_S: Final = 0.25
LEADER_POLL_S: Final = 1.0  # The poll interval of a node without a replica, which queries the leader.
FOLLOW_UP_S: Final = 1.0  # A second event follows each change, because task dispatch is not in the log.
QUIET_S: Final = 5.0  # The interval without changes. Round-trip times and ages still need a refresh.


@Route("GET /", "getRoot", Permission.OPEN, {200: ""})
async def page(call: Call) -> AnyReply:
    """Get the web console in a browser, or otherwise an index of the main API paths."""
    files = read_files()
    is_browser = any(
        name == "text/html" for name, _ in parse_accept_header(call.request.headers.get("Accept", ""))
    )
    if not is_browser or "" not in files:
        return _service_index(call)
    return _file_reply(call, files[""], _PAGE_HEADERS, cache="no-cache")


def _service_index(call: Call) -> Reply:
    """Return the JSON index of the main API paths."""
    document = {
        "service": "thaiyyal-node",
        "version": call.node.facts()["version"],
        "openapi": "/v1/openapi.json",
        "executions": "/v1/executions",
        "workflows": "/v1/workflows",
        "workflow_schema": "/v1/schema/workflow.json",
        "status": "/v1/status",
        "metrics": "/metrics",
    }
    return Reply(as_json(document))


@Route("GET /assets/{name}", "getConsoleFile", Permission.OPEN, {200: ""}, problems=(404,))
async def asset(call: Call) -> AnyReply:
    """Get a static file of the web console."""
    name = call.parameters["name"]
    if name.startswith(manual.PREFIX):  # These names contain no hash, so browsers must revalidate them.
        files, cache = await asyncio.to_thread(manual.read_manual), "no-cache"
    else:
        files, cache = read_files(), _CACHE_FOREVER
    found = files.get(name or "/")
    if found is None:
        raise ApiError(
            "not_found",
            f"console file {name[:100]!r} not found; reload the page, which may be from another version",
        )
    return _file_reply(call, found, _FILE_HEADERS, cache=cache)


@Route(
    "GET /v1/changes",
    "followChanges",
    Permission.READ,
    {200: ""},
    problems=(429,),
    content="text/event-stream",
    resource="Some",
    is_region_local=True,
)
async def changes(call: Call) -> AnyReply:
    """Stream server-sent events that tell a client to refresh: after a change, and otherwise every few seconds.

    The events carry no state, so a slow reader misses nothing.
    """
    call.query()
    return event_stream(call, _changes(call))


async def _changes(call: Call) -> AsyncGenerator[bytes]:
    loop = asyncio.get_running_loop()
    last_index = await _applied_index(call.node.engine)
    pause_s, notified_at = QUIET_S, loop.time()
    while not call.server.stopping.is_set():
        await asyncio.sleep(REPLICA_POLL_S if call.node.engine.freshness() is not None else LEADER_POLL_S)
        index = await _applied_index(call.node.engine)
        if index == last_index and loop.time() - notified_at < pause_s:
            continue
        pause_s = QUIET_S if index == last_index else FOLLOW_UP_S
        last_index, notified_at = index, loop.time()
        yield b'event: changed\ndata: {"applied_index":%d}\n\n' % index


async def _applied_index(engine: Engine) -> int:
    """Return the applied index of the local replica, or that of the leader if this node has no replica."""
    freshness = engine.freshness()
    if freshness is not None:
        return freshness.applied_index
    if not isinstance(engine, ForwardingEngine):
        return 0
    stats = (await engine.leader_stats()).stats or {}
    return int(stats.get("applied_index", 0))


def _file_reply(call: Call, file: StaticFile, headers: bytes, *, cache: str) -> Reply:
    request_headers = call.request.headers
    content, etag = file.content, file.etag
    if file.compressed and any(
        name == "gzip" for name, _ in parse_accept_header(request_headers.get("Accept-Encoding", ""))
    ):
        content, etag = file.compressed, f'{file.etag[:-1]}-gzip"'  # Different bytes need a different ETag.
        headers += b"Content-Encoding: gzip\r\n"
    headers += b"ETag: %b\r\n" % etag.encode()
    if etag_matches(request_headers.get("If-None-Match", ""), etag):
        return Reply(b"", status=304, content_type=file.content_type, headers=headers, cache=cache)
    return Reply(content, content_type=file.content_type, headers=headers, cache=cache)
