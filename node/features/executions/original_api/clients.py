"""Named HTTP clients of the original server's routes: kept in the replicated state, used by no workflow (as there)."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct
from msgspec import json as msgspec_json

from node.cluster.rpc.queries import LeaderCaller
from node.errors import Conflict
from node.features.executions.original_api.queries import RegisterHttpClient


class ClientExists(Exception):
    """The uid is taken; the text is the original's."""


class ClientConfigInvalid(Exception):
    """The body is not a config; the text is the original's, as far as it is known."""


class _BasicAuth(Struct):
    username: str = ""
    password: str = ""


class _Token(Struct):
    token: str = ""


class _ApiKey(Struct):
    key: str = ""
    value: str = ""
    location: Literal["header", "query", ""] = ""


class _Auth(Struct):
    type: Literal["none", "basic", "bearer", "apikey", ""] = ""
    basic_auth: _BasicAuth | None = None
    token: _Token | None = None
    api_key: _ApiKey | None = None


class _Network(Struct):
    """Durations are integer nanoseconds."""

    timeout: int = 0
    max_idle_conns: int = 0
    max_idle_conns_per_host: int = 0
    max_conns_per_host: int = 0
    idle_conn_timeout: int = 0
    tls_handshake_timeout: int = 0
    disable_keep_alives: bool = False


class _Security(Struct):
    max_redirects: int = 0
    max_response_size: int = 0
    follow_redirects: bool = False
    allow_private_ips: bool = False
    allow_localhost: bool = False
    allow_link_local: bool = False
    allow_cloud_metadata: bool = False
    allowed_domains: list[str] | None = None


class _Pair(Struct):
    key: str = ""
    value: str = ""


class _Config(Struct):
    uid: Annotated[str, Meta(max_length=1000)] = ""
    description: str = ""
    base_url: str = ""
    auth: _Auth | None = None
    network: _Network | None = None
    security: _Security | None = None
    headers: list[_Pair] | None = None
    query_params: list[_Pair] | None = None


class _RegisterClient(Struct):
    config: _Config | None = None


async def register_http_client(call_leader: LeaderCaller, body: bytes) -> str:
    """Durable when it returns the uid. Raises ClientExists, ClientConfigInvalid, Overloaded (there are too many: the
    routes cannot delete, and the state's limit keeps a loop of registrations from filling it)."""
    config = _parse_config(body)
    try:
        await call_leader(RegisterHttpClient(config.uid, msgspec_json.encode(config)))
    except Conflict:
        raise ClientExists(f'client with UID "{config.uid}" already exists') from None
    return config.uid


def _parse_config(body: bytes) -> _Config:
    try:
        request = msgspec_json.decode(body, type=_RegisterClient)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ClientConfigInvalid(f"Failed to parse request: {error}") from None
    if request.config is None:
        raise ClientConfigInvalid("config is required")
    if not request.config.uid:
        raise ClientConfigInvalid("Failed to create HTTP client: invalid config: uid is required")
    return request.config
