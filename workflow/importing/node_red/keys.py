"""Keys in headers and addresses. These pass through scripts, which may read no secret: so a *mark* stands in for the
key, and the `http` steps behind it put the secret in its place."""

from __future__ import annotations

from functools import partial
from typing import Any

from workflow.importing.keys import without_keys_in as field_without_keys
from workflow.importing.node_red.writing import Site
from workflow.importing.report import ToMake


def mark_of(name: str) -> str:
    return f"[secret {name}]"


def marked(site: Site, key: str, what: str) -> str:
    """The mark of the secret that stands for `key`."""
    name = site.sheet.secrets.name_of(key, f"{site.node.name[:30] or 'request'} {what}")
    site.secrets.add(name)
    site.to_make.append(ToMake("secret", name, f"The {what[:60]} of {site.node.title}."))
    site.differs(f"its key is the secret {name}, which only the addresses and headers of requests get")
    return mark_of(name)


def without_keys(site: Site, value: Any, name: str = "") -> Any:
    """Of a text, or of an object of headers. `name`: of the header, if it is one."""
    if not site.sheet.has_requests:
        return value
    if isinstance(value, dict):
        return {key: without_keys(site, each, key) for key, each in value.items()}
    if not isinstance(value, str):
        return value
    return field_without_keys(partial(marked, site), name, value, of_requests=True)


def property_without_keys(site: Site, path: str, value: Any) -> Any:
    """Of a value that is set in a message, for a request further on."""
    if path == "url" or path.startswith("headers"):
        return without_keys(site, value, path.removeprefix("headers").strip(".[]\"'"))
    return value


def is_key(name: str, value: Any) -> bool:
    return isinstance(value, str) and field_without_keys(lambda key, what: "", name, value) != value
