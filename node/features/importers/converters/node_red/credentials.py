"""Keys in headers and addresses. These pass through scripts, which may read no secret: so a *mark* stands in for the
key, and the `http` steps behind it put the secret in its place."""

from __future__ import annotations

from functools import partial
from typing import Any

from node.features.importers.converters.credentials import replace_credentials as field_without_keys
from node.features.importers.converters.node_red.node_builder import NodeRedNodeBuilder
from node.features.importers.converters.report import ImportPrerequisite


def secret_placeholder(name: str) -> str:
    return f"[secret {name}]"


def register_secret(builder: NodeRedNodeBuilder, key: str, kind: str) -> str:
    """The mark of the secret that stands for `key`."""
    name = builder.draft.secrets.name_of(key, f"{builder.node.name[:30] or 'request'} {kind}")
    builder.secrets.add(name)
    builder.prerequisites.append(
        ImportPrerequisite("secret", name, f"The {kind[:60]} of {builder.node.title}.")
    )
    builder.report_difference(
        f"its key is the secret {name}, which only the addresses and headers of requests get"
    )
    return secret_placeholder(name)


def mask_credentials(builder: NodeRedNodeBuilder, value: Any, name: str = "") -> Any:
    """Of a text, or of an object of headers. `name`: of the header, if it is one."""
    if not builder.draft.has_requests:
        return value
    if isinstance(value, dict):
        return {key: mask_credentials(builder, each, key) for key, each in value.items()}
    if not isinstance(value, str):
        return value
    return field_without_keys(partial(register_secret, builder), name, value, requests_only=True)


def mask_property_credentials(builder: NodeRedNodeBuilder, path: str, value: Any) -> Any:
    """Of a value that is set in a message, for a request further on."""
    if path == "url" or path.startswith("headers"):
        return mask_credentials(builder, value, path.removeprefix("headers").strip(".[]\"'"))
    return value


def has_credential(name: str, value: Any) -> bool:
    return isinstance(value, str) and field_without_keys(lambda key, what: "", name, value) != value
