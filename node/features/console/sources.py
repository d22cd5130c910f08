"""Hashes the console's sources. Run it with `python -m` after a build, to record the hash with the build."""

from __future__ import annotations

import hashlib
import sys
from pathlib import Path
from typing import Final

from node.features.console.files import STATIC

WEB: Final = Path(__file__).parents[3] / "web"
RECORD: Final = STATIC / "SOURCES"


def sources_hash(web: Path = WEB) -> str:
    """Return the hash of all build inputs, which exclude tests."""
    files = [path for path in (web / "src").rglob("*") if path.is_file() and ".test." not in path.name]
    files += [web / name for name in ("index.html", "vite.config.ts", "tsconfig.json", "package-lock.json")]
    digest = hashlib.sha256()
    for path in sorted(files):
        content = path.read_bytes()
        digest.update(f"{path.relative_to(web).as_posix()}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()


if __name__ == "__main__":
    RECORD.write_text(sources_hash() + "\n")
    sys.stdout.write(f"recorded {RECORD}\n")
