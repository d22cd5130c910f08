"""Validates the request for a new catalogue before anything is fetched.

Errors never repeat the URL, because it may contain a password.
"""

from __future__ import annotations

import base64
import re
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from node.api.responses.problems import invalid_value
from node.features.templates.format.template import NAME
from node.features.templates.state import BUILT_IN, CatalogueSource, Kind
from node.identity.sshsig import SshFormatError, fingerprint, read_key

if TYPE_CHECKING:
    from node.features.templates.api import CatalogueBody

_REF: Final = re.compile(r"[^\s~^:?*\[\\]+")


def parse_catalogue_source(body: CatalogueBody, tenant: str) -> CatalogueSource:
    """Return the validated source. The kind `http` may still turn out to be Git. Raises `ApiError`."""
    if not NAME.fullmatch(body.name) or body.name == BUILT_IN:
        raise invalid_value(
            "name", f"must have up to 64 lowercase letters, digits, `-` and `_`, and must not be {BUILT_IN}"
        )
    if not body.source.isprintable():
        raise invalid_value("source", "contains unprintable characters")
    kind = _validate_folder(body) if body.folder else _validate_url(body)
    key = _parse_key(body.key) if body.key is not None else ("", "", "")
    return CatalogueSource(
        kind, body.source, body.ref or "", tenant, body.connection or "", *key, body.every_s
    )


def _validate_folder(body: CatalogueBody) -> Kind:
    for name, given in (("ref", body.ref), ("connection", body.connection)):
        if given:
            raise invalid_value(name, "applies only to a catalogue at a URL; omit it for a folder")
    return "folder"


def _validate_url(body: CatalogueBody) -> Kind:
    try:
        parts = urlsplit(body.source)
        is_url = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_url = False
    if not is_url or " " in body.source:
        raise invalid_value(
            "source",
            "must start with https:// or http://, even for Git; a folder must be uploaded, as "
            "`thaiyyal-node templates catalogues create` does",
        )
    if "@" in parts.netloc or not set("?#").isdisjoint(body.source):
        text = (
            "is visible to others and must not contain a user, ? or #: put credentials in an http "
            "connection (--connection)"
        )
        raise invalid_value("source", text)
    if body.key is None:
        raise invalid_value(
            "key", "is required for a catalogue at a URL: ask its maintainer for the .pub file (--key)"
        )
    if body.ref is not None and not (_REF.fullmatch(body.ref) and body.ref.isprintable()):
        raise invalid_value("ref", "must be a tag, a branch, or a 40-digit commit hash")
    return "git" if body.ref or parts.path.rstrip("/").endswith(".git") else "http"


def _parse_key(text: str) -> tuple[str, str, str]:
    """Return the public key's normalized line, fingerprint and comment."""
    try:
        key, comment = read_key(text)
    except SshFormatError as error:
        raise invalid_value("key", str(error)) from None
    return f"{key.type} {base64.b64encode(key.blob).decode()}", fingerprint(key.blob), comment
