"""The archive format of the samples in tests/data/releases, and the settings with which nodes use them."""

from __future__ import annotations

import io
import json
import os
import tarfile
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.support.nodes.node_process import ROOT

FOLDER = ROOT / "tests" / "data" / "releases"
WRITTEN_AT = datetime(2020, 6, 10, 12, tzinfo=UTC).timestamp()
OPENED_AT = WRITTEN_AT + 1800
USER = "tester"
_FULL_SIZE = "comment"  # The tar command ignores this header field.


def clock_code(now: float) -> str:
    """Return Python code that sets the clock of its process. The clock runs from `now`, starting with this call."""
    return f"{Path(__file__).with_name('clock.py').read_text()}\nshift_clock({round(now - time.time())})\n"


def node_options(folder: Path, level: int) -> list[str]:
    """Return the options that the contents of a sample need."""
    options = ["--slots", "1"]
    if level > 1:
        options += ["--master-key-file", str(folder / "master.key")]
        options += ["--secret-stores", str(folder / "stores.json")]
        # Cost depends on the capacity of the node, which must be the same on every machine.
        options += ["--resources", "cpu=2,memory=2GiB"]
    if level >= 20:  # An execution in language version 1 must outlast the time until the sample is opened.
        options += ["--setting", "max_execution_time=1h"]
    return options


def save(name: str, files: dict[str, bytes | None], expected: dict[str, Any]) -> None:
    """Write a sample. None stands for a directory. The zeros of preallocated files are stored as a length."""
    with tarfile.open(FOLDER / f"{name}.tar.xz", "w:xz") as archive:
        for path, content in sorted(files.items()):
            member = tarfile.TarInfo(path)
            if content is None:
                member.type, member.mode = tarfile.DIRTYPE, 0o700
                archive.addfile(member)
            else:
                used = content.rstrip(b"\0")
                member.size, member.pax_headers = len(used), {_FULL_SIZE: str(len(content))}
                archive.addfile(member, io.BytesIO(used))
    lines = ",\n".join(f" {json.dumps(key)}: {json.dumps(value)}" for key, value in expected.items())
    (FOLDER / f"{name}.json").write_text(f"{{\n{lines}\n}}\n")


def unpack(level: int, folder: Path, kind: str = "level") -> dict[str, Any]:
    """Extract a sample into a folder, and return its expected values."""
    with tarfile.open(FOLDER / f"{kind}-{level:02}.tar.xz", "r|xz") as archive:
        for member in archive:
            path = folder / member.name
            if member.isdir():
                path.mkdir(0o700)
            else:
                path.touch(0o600)
                path.write_bytes(archive.extractfile(member).read())
                os.truncate(path, int(member.pax_headers[_FULL_SIZE]))
                os.utime(path, (WRITTEN_AT, WRITTEN_AT))
    return json.loads((FOLDER / f"{kind}-{level:02}.json").read_text())
