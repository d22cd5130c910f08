"""Which settings of a node are not their defaults, in a form that may leave the node.

Numbers and switches stand as they are. All else may hold a password, so it is a digest under a key that stays in the
data directory: it shows that the setting has changed, and nothing can be guessed from it. Of a setting that names a
file, the name counts, not what is in the file.
"""

from __future__ import annotations

import dataclasses
import hmac
import os
import secrets
from collections.abc import Iterator, Mapping
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, structs

from node.process.settings import NodeSettings

KEY_FILE: Final = "settings.key"
_KEY_BYTES: Final = 32
_IGNORED_SETTINGS: Final = frozenset({"data_dir", "command", "cluster.token"})
"""The node itself, the same settings as they were typed, and what counts for the first start only."""


def non_default_settings(settings: NodeSettings) -> dict[str, str]:
    """By name, as `access.open`: `=true`, `=64`, or `#` and a digest. The version is among them, as it has the
    defaults. Blocks; raises OSError."""
    key = _load_or_create_key(settings.data_dir)
    found = {"version": f"={version('thaiyyal-node')}"}
    for name, value in _differences(settings, NodeSettings.from_options(data_dir=settings.data_dir), ""):
        if isinstance(value, int | float):
            found[name] = f"={value}".lower().removesuffix(".0")
        else:
            found[name] = (
                "#" + hmac.digest(key, repr((name, _canonical(value))).encode(), "sha256").hex()[:16]
            )
    return found


def _differences(ours: Any, defaults: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    for field, value in (_fields_of(ours) or {}).items():
        name, default = prefix + field, getattr(defaults, field)
        if name in _IGNORED_SETTINGS or value == default:
            continue
        if type(value) is type(default) and _fields_of(value) is not None:
            yield from _differences(value, default, f"{name}.")
        else:
            yield name, value


def _fields_of(value: Any) -> dict[str, Any] | None:
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return structs.asdict(value) if isinstance(value, Struct) else None


def _canonical(value: Any) -> object:
    """With what `repr` would hide, and in an order that is the same at each start."""
    if (fields := _fields_of(value)) is not None:
        return type(value).__name__, _canonical(fields)
    if isinstance(value, Mapping | set | frozenset):
        items = value.items() if isinstance(value, Mapping) else value
        return sorted(repr(_canonical(item)) for item in items)
    return [_canonical(item) for item in value] if isinstance(value, list | tuple) else value


def _load_or_create_key(data_dir: Path) -> bytes:
    """Where it is lost, all digests change once."""
    with open(os.open(data_dir / KEY_FILE, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        key = file.read(_KEY_BYTES)
        if len(key) < _KEY_BYTES:
            key = secrets.token_bytes(_KEY_BYTES)
            file.seek(0)
            file.write(key)
            file.flush()
            os.fsync(file.fileno())
    return key
