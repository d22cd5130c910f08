"""Stores the original API's named HTTP clients in the replicated state. As there, no workflow uses them."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct
from msgspec import json as msgspec_json

from node.cluster.rpc.queries import LeaderCaller
from node.errors import Conflict
from node.features.executions.original_api.queries import RegisterHttpClient


class ClientExists(Exception):
    """A client with this UID exists. The message matches the original server's."""


class ClientConfigInvalid(Exception):
    """The body is not a valid configuration. The message matches the original server's, where that is known."""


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
    """The network settings of a client. Durations are integer nanoseconds."""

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
    """Store a client durably, and return its UID.

    Raises `ClientExists`, `ClientConfigInvalid`, or `Overloaded` if there are too many clients. No route deletes
    clients, so that limit stops repeated registrations from filling the state.
    """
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
