"""Records the field names in debug bundles, which every later release must be able to read. See tests/formats.py.

Logs and snapshots identify a field by its position. A debug bundle identifies it by name, and omits it if it has its
default value.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, get_origin

from msgspec import NODEFAULT
from msgspec import inspect as types

from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.journal import EntryKind
from node.features.debugging.bundles.format import struct_json
from node.features.debugging.bundles.format.file import BundleManifest
from node.features.debugging.recordings.source import AnyMove
from node.language.messages import ControlPlan
from node.language.steps.base import Settings
from tests.format_names import recorded_name

FILE: Final = Path(__file__).parent / "data" / "formats" / "bundle_names.json"


def names() -> dict[str, str]:
    """Return each name with its meaning in the current code."""
    found = {
        f"{recorded_name(kind)}.{each.name}": str(each.value)
        for kind in (LookupKind, EntryKind, Stage)
        for each in kind
    }
    found |= {f"Settings.{name}": "a setting" for name in Settings.__dataclass_fields__}
    seen, todo = set(), [*types.multi_type_info([AnyMove, Execution, ControlPlan, BundleManifest])]
    while todo:
        for struct in _within(todo.pop()):
            if isinstance(struct, types.StructType | types.DataclassType) and struct.cls not in seen:
                seen.add(struct.cls)
                for field in struct.fields:
                    name = f"{(get_origin(struct.cls) or struct.cls).__name__}.{field.encode_name}"
                    found[f"{recorded_name(struct.cls)}.{field.encode_name}"] = _meaning(name, field)
                    todo.append(field.type)
    return found


def _within(kind: Any) -> Iterator[Any]:
    """Yield a type and its component types, without descending into the fields of structs."""
    yield kind
    inner = [getattr(kind, name, None) for name in ("type", "item_type", "key_type", "value_type")]
    for each in (*inner, *getattr(kind, "types", ()), *getattr(kind, "item_types", ())):
        if each is not None:
            yield from _within(each)


def _meaning(name: str, field: types.Field) -> str:
    has_values = name not in struct_json._SPECIAL and any(
        isinstance(k, types.BytesType) for k in _within(field.type)
    )
    default = field.default if field.default_factory is NODEFAULT else field.default_factory()
    said = "needed" if field.required else f"left out: {json.dumps(default, default=bytes.hex)}"
    return f"{said}; has values" if has_values else said


def written() -> dict[str, str]:
    """Return each recorded name with the meaning that it had when it was introduced."""
    return json.loads(FILE.read_text()) if FILE.exists() else {}


def write() -> int:
    """Record the names that are missing from the file, and return how many were added."""
    known = written()
    whole = names() | known
    FILE.write_text(json.dumps(whole, indent=1, sort_keys=True) + "\n")
    return len(whole) - len(known)
