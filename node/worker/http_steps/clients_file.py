"""Reads the file given to `start --http-clients`, which defines connections for `http` steps.

    {"billing": {"base_url": "https://billing.example.com/v1",
                 "headers": {"Authorization": {"env": "BILLING_TOKEN", "prefix": "Bearer "}, "X-Team": "shop"}}}

A header value is either a string, which may contain `{{ secrets.NAME }}`, or is read from the node's environment at
startup. Runners receive the values, but steps do not see them.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec
from msgspec import Struct

from node.language.steps.base import NamedClient
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.templates import compile_template

CLIENTS_MAX: Final = 1000
FILE_BYTES_MAX: Final = 1024 * 1024


class HttpClientsFileInvalid(Exception):
    """The file is invalid. The message says where and why, without revealing any value."""


class _FromEnvironment(Struct, forbid_unknown_fields=True):
    env: str
    prefix: str = ""


class _Client(Struct, forbid_unknown_fields=True):
    base_url: str
    headers: dict[str, str | _FromEnvironment] = {}


def read_named_clients(path: Path, environment: Mapping[str, str]) -> dict[str, NamedClient]:
    """Read the file and fill in its environment variables. Raises `HttpClientsFileInvalid`."""
    try:
        text = path.read_bytes()
    except OSError as error:
        raise HttpClientsFileInvalid(f"cannot be read: {error.strerror}") from error
    if len(text) > FILE_BYTES_MAX:
        raise HttpClientsFileInvalid(f"has {len(text)} bytes (limit {FILE_BYTES_MAX})")
    try:
        found = msgspec.json.decode(text, type=dict[str, _Client])
    except msgspec.DecodeError as error:
        raise HttpClientsFileInvalid(str(error)) from None
    if len(found) > CLIENTS_MAX:
        raise HttpClientsFileInvalid(f"has {len(found)} clients (limit {CLIENTS_MAX})")
    return {name: _client(name, client, environment) for name, client in found.items()}


def _client(name: str, client: _Client, environment: Mapping[str, str]) -> NamedClient:
    parts = urlsplit(client.base_url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.fragment:
        raise HttpClientsFileInvalid(f"{name}.base_url must be an http or https URL without ? or #")
    headers: dict[str, str] = {}
    for header, value in client.headers.items():
        if isinstance(value, _FromEnvironment):
            if value.env not in environment:
                raise HttpClientsFileInvalid(
                    f"{name}.headers.{header}: the environment variable {value.env} is not set"
                )
            headers[header] = value.prefix + environment[value.env]
        else:
            headers[header] = value
        try:
            template = compile_template(value) if isinstance(value, str) else None
        except ExpressionError as error:
            raise HttpClientsFileInvalid(f"{name}.headers.{header}: {error}") from None
        if template is not None and any(e.names or e.nodes for e in template.expressions):
            raise HttpClientsFileInvalid(
                f"{name}.headers.{header}: a template here can read only secrets.NAME"
            )
        if not header.isascii() or not headers[header].isprintable():
            raise HttpClientsFileInvalid(
                f"{name}.headers.{header} is not a valid header: it must be a single-line string"
            )
    return NamedClient(client.base_url, headers)
