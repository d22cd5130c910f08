"""Zips unpacked wheels again, because uv can download and build a wheel but does not hand over its file."""

from __future__ import annotations

import base64
import hashlib
import re
import shutil
import zipfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

_TIMESTAMP: Final = (2020, 2, 2, 0, 0, 0)
_REQUIREMENT: Final = re.compile(rb"^Requires-Dist:[ \t]*(.*?)\r?(?:\n|\Z)", re.MULTILINE | re.IGNORECASE)

RequirementRule = Callable[[str, str], Sequence[str]]
"""A function that receives a package's name and one of its requirements, and returns the requirements to store."""


def repack(dist_info: Path, folder: Path, file: str = "", rule: RequirementRule | None = None) -> Path:
    """Write the wheel that was unpacked around `dist_info` into `folder`. The same content gives the same bytes.

    Without `file`, the wheel is named after its tags.
    """
    root, record = dist_info.parent, f"{dist_info.name}/RECORD"
    wheel = folder / (file or _file_name(dist_info))
    lines = []
    with zipfile.ZipFile(wheel, "w") as archive:
        for path in sorted(filter(Path.is_file, root.rglob("*"))):
            name = path.relative_to(root).as_posix()
            if name.startswith(record):  # This includes its signatures.
                continue
            member = _member(name, is_executable=bool(path.stat().st_mode & 0o100))
            if rule and path == dist_info / "METADATA":
                content = _with_rule(path.read_bytes(), dist_info.name.partition("-")[0], rule)
                archive.writestr(member, content)
                digest = hashlib.sha256(content)
            else:
                member.file_size = path.stat().st_size
                with path.open("rb") as source, archive.open(member, "w") as target:
                    shutil.copyfileobj(source, target)
                    source.seek(0)
                    digest = hashlib.file_digest(source, "sha256")
            encoded = base64.urlsafe_b64encode(digest.digest()).rstrip(b"=").decode()
            quoted = name.replace('"', '""')
            lines.append(f'"{quoted}",sha256={encoded},{member.file_size}\n')
        archive.writestr(_member(record), "".join([*lines, f"{record},,\n"]))
    return wheel


def _member(name: str, *, is_executable: bool = False) -> zipfile.ZipInfo:
    member = zipfile.ZipInfo(name, _TIMESTAMP)
    member.external_attr = (0o100755 if is_executable else 0o100644) << 16
    member.compress_type = zipfile.ZIP_DEFLATED
    return member


def _with_rule(metadata: bytes, package: str, rule: RequirementRule) -> bytes:
    def replaced(line: re.Match[bytes]) -> bytes:
        return "".join(f"Requires-Dist: {each}\n" for each in rule(package, line[1].decode())).encode()

    end = blank.start() + 1 if (blank := re.search(rb"\n\r?\n", metadata)) else len(metadata)
    return _REQUIREMENT.sub(replaced, metadata[:end]) + metadata[end:]


def _file_name(dist_info: Path) -> str:
    tags = re.findall(r"(?m)^Tag:\s*([^-\s]+)-([^-\s]+)-(\S+)", (dist_info / "WHEEL").read_text("utf-8"))
    parts = [".".join(sorted(set(each))) for each in zip(*tags, strict=True)]
    return "-".join([dist_info.name.removesuffix(".dist-info"), *parts]) + ".whl"
