"""Builds wheels from source text, without a build tool. The same arguments produce the same bytes."""

from __future__ import annotations

import base64
import hashlib
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path


def make_wheel(
    folder: Path,
    name: str,
    source: str = "",
    *,
    version: str = "1.0.0",
    requires: Sequence[str] = (),
    tag: str = "py3-none-any",
    files: Mapping[str, str | bytes] | None = None,
    has_steps: bool = True,
    python: str = ">=3.11",
) -> Path:
    """Build a wheel with one module of the same name, whose code is `source`. Without steps, it is a plain library."""
    module = name.replace("-", "_")
    about = f"{module}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.4\nName: {name}\nVersion: {version}\nSummary: Steps of {name}\n"
    metadata += f"License-Expression: MIT\nRequires-Python: {python}\n"
    texts: dict[str, str | bytes] = {
        f"{module}/__init__.py": source,
        f"{about}/METADATA": metadata + "".join(f"Requires-Dist: {each}\n" for each in requires),
        f"{about}/WHEEL": f"Wheel-Version: 1.0\nGenerator: tests\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    if has_steps:
        texts[f"{about}/entry_points.txt"] = f"[thaiyyal.steps]\n{module} = {module}\n"
    texts.update(files or {})
    content = {path: text.encode() if isinstance(text, str) else text for path, text in texts.items()}
    lines = [f"{path},sha256={_hash(each)},{len(each)}\n" for path, each in content.items()]
    content[f"{about}/RECORD"] = "".join([*lines, f"{about}/RECORD,,\n"]).encode()
    folder.mkdir(parents=True, exist_ok=True)
    wheel = folder / f"{module}-{version}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, each in content.items():
            archive.writestr(zipfile.ZipInfo(path), each, zipfile.ZIP_DEFLATED)
    return wheel


def _hash(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
