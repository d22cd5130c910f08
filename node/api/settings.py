"""The settings of the HTTP API: its address, and its time and size limits."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiSettings:
    """The settings of the HTTP API. A request that exceeds a limit gets an error that names the limit."""

    host: str = "127.0.0.1"
    """Address on which the HTTP API listens. The default is loopback, so remote access is opt-in."""
    port: int = 7410
    """TCP port of the HTTP API; 0 selects a free port."""
    public_urls: tuple[str, ...] = ()
    """URLs at which browsers reach this node through a reverse proxy."""
    request_line_bytes_max: int = 8190
    """Maximum size of a request's path and query; longer ones get HTTP 414. Send long values in the body."""
    header_bytes_max: int = 20 * 1024
    """Maximum size of one request header, enough for a 16 KiB credential. Larger headers get HTTP 431."""
    head_bytes_max: int = 64 * 1024
    """Maximum total size of a request's headers, checked as they arrive. Larger requests are rejected."""
    body_bytes_max: int = 10 * 1024 * 1024
    """Maximum size of a request body, as in the original Thaiyyal server. Larger bodies get HTTP 413."""
    open_body_bytes_max: int = 5 * 1024 * 1024
    """Maximum body size on routes without a login, such as webhooks; sized for photos and scans. Larger bodies get HTTP
    413."""
    bodies_bytes_total_max: int = 256 * 1024 * 1024
    """Maximum total size of the request bodies being received at once. Further requests get HTTP 429."""
    json_depth_max: int = 104
    """Maximum JSON nesting depth; deeper bodies get HTTP 400. Fits a 100-level payload three levels down in a batch."""
    connections_max: int = 4096
    """Maximum open API connections, about 20 kB each when idle. Further connections are closed with HTTP 429."""
    streams_max: int = 1024
    """Maximum open event streams, each of which costs an async task and a subscription. Further streams get HTTP
    429."""
    backups_max: int = 1
    """Maximum concurrent backups through this node, as each reads all state and history. Further requests get HTTP
    429."""
    body_timeout_s: float = 30.0
    """Time limit for receiving a request body, enough for 10 MiB at 3 Mbit/s. Slower requests get HTTP 408."""
    idle_timeout_s: float = 130.0
    """Time after which an idle connection is closed. Must exceed a proxy's keep-alive (Caddy: 120 s), or the proxy
    reuses closed connections."""
    stall_timeout_s: float = 30.0
    """Time after which a client that reads nothing from a streamed response is disconnected."""
    heartbeat_s: float = 15.0
    """Interval between keep-alive messages on event streams, because proxies close silent streams after 30 to 60 s."""
    shutdown_timeout_s: float = 5.0
    """Time that running requests get to finish at shutdown. Streams are closed immediately."""
    compat_execution_timeout_s: float = 60.0
    """Time that the original Thaiyyal server's routes wait for a result. They then return HTTP 500, and the execution
    continues."""
