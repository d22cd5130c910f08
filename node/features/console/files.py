"""Loads the console's built files into memory once. A request path is never used to access the disk."""

from __future__ import annotations

import gzip
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

STATIC: Final = Path(__file__).parent / "static"

_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".json": "application/json",
    ".md": "text/markdown; charset=utf-8",
    ".svg": "image/svg+xml",
    ".woff2": "font/woff2",
}


@dataclass(frozen=True, slots=True)
class StaticFile:
    """A file of the console. `compressed` is empty for fonts, which compression would not make smaller."""

    content: bytes
    compressed: bytes
    content_type: str
    etag: str


@cache
def read_files(folder: Path = STATIC) -> Mapping[str, StaticFile]:
    """Return the assets by name, and the index page under "". The result is empty if there is no build."""
    found = {
        path.name: _read(path) for path in sorted((folder / "assets").glob("*")) if path.suffix in _TYPES
    }
    index = folder / "index.html"
    if index.exists():
        found[""] = _read(index)
    return found


def _read(path: Path) -> StaticFile:
    return static_file(path.read_bytes(), path.suffix)


def static_file(content: bytes, suffix: str) -> StaticFile:
    """Prepare content for serving. The file name suffix determines its media type."""
    compressed = gzip.compress(content, 6, mtime=0) if suffix != ".woff2" else b""
    return StaticFile(content, compressed, _TYPES[suffix], f'"{hashlib.sha256(content).hexdigest()[:20]}"')
