"""Generates, reads and writes the files of both generated packages."""

from __future__ import annotations

import ast
import hashlib
import os
from pathlib import Path

from tools.client import blocking, modules
from tools.client.document import SNAPSHOT
from tools.client.source import ROOT, hand_written_files

FOLDERS = (ROOT / "thaiyyal/_generated", ROOT / "thaiyyal/_blocking")
_STAMP = FOLDERS[0] / ".digest"


def generate() -> dict[Path, str]:
    """Return the text of each generated file."""
    trees = {module: ast.parse(file.read_bytes()) for module, file in hand_written_files().items()}
    generated = modules.render_modules(trees)
    trees |= {f"thaiyyal._generated.{name}": ast.parse(text) for name, text in generated.items()}
    return {
        folder / f"{name}.py": text
        for folder, texts in zip(FOLDERS, (generated, blocking.render_modules(trees)), strict=True)
        for name, text in texts.items()
    }


def read_generated() -> dict[Path, str]:
    """Return the text of each file that was generated earlier."""
    return {file: file.read_text("utf-8") for folder in FOLDERS for file in folder.glob("*.py")}


def _digest() -> str:
    """Return a hash of the generator, its inputs and its present output."""
    own = [file for pattern in ("*.py", "*.json", "overlay/*") for file in SNAPSHOT.parent.glob(pattern)]
    files = sorted([*own, *hand_written_files().values(), *read_generated()])
    return hashlib.sha256(b"".join(file.name.encode() + file.read_bytes() for file in files)).hexdigest()


def write_changes() -> None:
    """Bring the generated files up to date. This is fast if nothing has changed."""
    if _STAMP.exists() and _STAMP.read_text() == _digest():
        return
    files, present = generate(), read_generated()
    for file in present.keys() - files.keys():
        file.unlink()
    for file, text in files.items():
        if present.get(file) != text:
            file.parent.mkdir(exist_ok=True)
            partial = file.with_suffix(f".{os.getpid()}")  # A running program must not import half a file.
            partial.write_text(text, "utf-8", newline="\n")
            partial.replace(file)
    _STAMP.write_text(_digest())
