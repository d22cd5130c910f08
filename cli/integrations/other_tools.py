"""Translates the indexes and sources of Poetry and PDM into uv's settings.

uv ignores them, and would look for their private libraries on the public index.
"""

from __future__ import annotations

from typing import Any, Final

_Table = dict[str, Any]
_SOURCE_KEYS: Final[tuple[str, ...]] = ("path", "url", "git", "branch", "tag", "rev", "subdirectory")


def as_uv_settings(poetry: _Table, pdm: _Table) -> _Table:
    """Return the `[tool.uv]` table that corresponds to a project's `[tool.poetry]` and `[tool.pdm]`."""
    indexes = _poetry_indexes(_tables(poetry.get("source"))) or [
        {"name": each.get("name", "pdm"), "url": each["url"], "default": each.get("name") == "pypi"}
        | ({"format": "flat"} if each.get("type") == "find_links" else {})
        for each in _tables(pdm.get("source"))
        if "url" in each
    ]
    sources: dict[str, _Table] = {}
    for table in _tables(poetry.get("dependencies")):
        for name, listed in table.items():
            for each in _tables(listed):
                if any(index["name"] == each.get("source") for index in indexes):
                    sources[name] = {"index": each["source"]}
                elif source := {key: each[key] for key in _SOURCE_KEYS if key in each}:
                    sources[name] = source
    return {key: value for key, value in (("index", indexes), ("sources", sources)) if value}


def _poetry_indexes(listed: list[_Table]) -> list[_Table]:
    """Convert Poetry's sources. A primary source replaces PyPI, unless PyPI, which has no URL, is listed too."""
    indexes = [
        {
            "name": each.get("name", "poetry"),
            "url": each["url"],
            "explicit": each.get("priority") == "explicit",
        }
        for each in sorted(listed, key=lambda each: each.get("priority") == "supplemental")
        if "url" in each
    ]
    has_primary = any(each.get("priority", "primary") in ("primary", "default") for each in listed)
    if has_primary and len(indexes) == len(listed):
        next(each for each in reversed(indexes) if not each["explicit"])["default"] = True
    return indexes


def _tables(value: object) -> list[_Table]:
    return [each for each in (value if isinstance(value, list) else [value]) if isinstance(each, dict)]
