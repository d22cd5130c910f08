"""Copies the values in the limits reference (docs/reference/limits) from the code.

The reference lists only the limits that a user can set, or can reach and then see. To add one, write its row on a page,
and run `python -m tools.docs.limits`. test_operations.py checks that the values are current.

The comment above a table names the modules and settings classes that define its rows:
`<!-- limits: node.peers.rpc raft.settings:Settings -->`.
"""

from __future__ import annotations

import re
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from typing import Final

from node.process.settings import NodeSettings

PAGES: Final = sorted((Path(__file__).parents[2] / "docs" / "reference" / "limits").glob("*.md"))
ROW: Final = re.compile(r"^\| `([\w.]+)` \| ([^|]*) \|", re.MULTILINE)
"""Matches the name and the value of a limit."""
_REGION: Final = re.compile(r"<!-- limits: (.*?) -->\n.*?<!-- end of limits -->", re.DOTALL)


def _load(source: str) -> object:
    """Return the module or the default settings that `module`, `module:Class` or `module:Class.field` names."""
    module, _, path = source.partition(":")
    if not path:
        return import_module(module)
    name, _, field = path.partition(".")
    cls = getattr(import_module(module), name)
    defaults = cls(data_dir=Path()) if cls is NodeSettings else cls()
    return getattr(defaults, field) if field else defaults


def _value(name: str, sources: list[object]) -> float:
    """Return a limit's value. A page may spell an uppercase constant in lowercase, as error messages do."""
    values: set[float] = {
        attrgetter(spelling)(source)
        for source in sources
        for spelling in (name, name.upper())
        if hasattr(source, spelling.partition(".")[0])
    }
    assert len(values) == 1, f"the sources of its table define {len(values)} values for {name}"
    return values.pop()


def written(name: str, value: float) -> str:
    """Format a value for readers, for example `32 MiB`, `5 min` or `200,000`."""
    if isinstance(value, bool):
        return "on" if value else "off"
    name = name.lower()
    if "bytes" in name:
        units = ((1 << 30, "GiB"), (10**9, "GB"), (1 << 20, "MiB"), (1 << 10, "KiB"))
        return _in_units(value, units, "bytes") + (" per s" if "bytes_per_s" in name else "")
    if name.endswith(("_s", "_s_max", "_s_min")) and "per_s" not in name:
        return _in_units(value, ((86_400, "d"), (3_600, "h"), (60, "min")), "s")
    return f"{int(value):,}" if value == int(value) else f"{value:g}"


def _in_units(value: float, units: tuple[tuple[int, str], ...], least: str) -> str:
    for size, unit in units:
        if value >= size and value % size == 0:
            return f"{value / size:,.0f} {unit}"
    return f"{value:,.0f} {least}" if value == int(value) else f"{value:g} {least}"


def renewed(text: str) -> str:
    """Return the text of a page with the current value in each row."""

    def renew(region: re.Match[str]) -> str:
        sources = [_load(source) for source in region[1].split()]
        return ROW.sub(lambda row: f"| `{row[1]}` | {written(row[1], _value(row[1], sources))} |", region[0])

    return _REGION.sub(renew, text)


if __name__ == "__main__":
    for page in PAGES:
        page.write_text(renewed(page.read_text()))
