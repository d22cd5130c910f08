"""Replaces the credentials in headers and URLs with placeholders.

These values pass through scripts, which may not read secrets. The downstream `http` steps substitute the secret for the
placeholder.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from node.features.importers.converters.credentials import replace_credentials as field_without_keys
from node.features.importers.converters.node_red.node_builder import NodeRedNodeBuilder
from node.features.importers.converters.report import ImportPrerequisite


def secret_placeholder(name: str) -> str:
    return f"[secret {name}]"


def register_secret(builder: NodeRedNodeBuilder, key: str, kind: str) -> str:
    """Register a secret for the credential `key`, and return its placeholder."""
    name = builder.draft.secrets.name_of(key, f"{builder.node.name[:30] or 'request'} {kind}")
    builder.secrets.add(name)
    builder.prerequisites.append(
        ImportPrerequisite("secret", name, f"The {kind[:60]} of {builder.node.title}.")
    )
    builder.report_difference(
        f"its key becomes the secret {name}, which is available only in the URLs and headers of requests"
    )
    return secret_placeholder(name)


def mask_credentials(builder: NodeRedNodeBuilder, value: Any, name: str = "") -> Any:
    """Mask the credentials in a string or in an object of headers. `name` is the header's name, if any."""
    if not builder.draft.has_requests:
        return value
    if isinstance(value, dict):
        return {key: mask_credentials(builder, each, key) for key, each in value.items()}
    if not isinstance(value, str):
        return value
    return field_without_keys(partial(register_secret, builder), name, value, requests_only=True)


def mask_property_credentials(builder: NodeRedNodeBuilder, path: str, value: Any) -> Any:
    """Mask the credentials in a message property that a later request uses as its URL or headers."""
    if path == "url" or path.startswith("headers"):
        return mask_credentials(builder, value, path.removeprefix("headers").strip(".[]\"'"))
    return value


def has_credential(name: str, value: Any) -> bool:
    return isinstance(value, str) and field_without_keys(lambda key, what: "", name, value) != value
