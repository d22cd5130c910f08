"""Helpers for tests of the single-file executable: a newer build, and a package that installs offline."""

from __future__ import annotations

import gzip
import os
import re
from pathlib import Path
from zipfile import ZipFile

from deploy import executable

NAME = f"thaiyyal-node-{os.uname().machine}"
STEPS = """
import os, subprocess, sys
from thaiyyal import step_type

@step_type("look", effect="write")
def look():
    import greeting, sqlite3, ssl, zoneinfo  # only here: as the user of the runner, and behind its wall
    return {
        "greeting": greeting.TEXT,
        "tree": sys.base_prefix,
        "uid": os.getuid(),
        "is_walled": os.getpid() < 10,
        "has_roots": ssl.create_default_context().cert_store_stats()["x509_ca"] > 0,
        "children": [
            subprocess.run([python, "-c", code], stderr=subprocess.DEVNULL).returncode
            for python, code in ((sys.executable, "import own_steps"), ("/usr/bin/python3", "import json, re"))
            if os.path.exists(python)
        ],
        "zone": zoneinfo.ZoneInfo("Asia/Bangkok").key,
    }
"""


def replace_by_newer(file: Path) -> None:
    """Replace the executable with one that has a different hash, as moving a new download into place would."""
    whole = file.read_bytes()
    payload = whole[int(re.findall(rb"script_bytes=(\d+)", whole[:1000])[0]) :] + gzip.compress(b"")
    executable.assemble(file.with_name("newer"), payload, machine=os.uname().machine, unpacked_mb=1)
    file.with_name("newer").replace(file)


def wheel(folder: Path, name: str = "greeting", *, needs: str = "click") -> Path:
    """Build a wheel with the module `greeting` and the script `greet`, which prints the location of its Python."""
    file, about = folder / f"{name}-1.0-py3-none-any.whl", f"{name}-1.0.dist-info"
    with ZipFile(file, "w") as archive:
        archive.writestr("greeting.py", "import sys\nTEXT = 'vanakkam'\ndef main(): print(sys.base_prefix)\n")
        archive.writestr(
            f"{about}/METADATA",
            f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\nRequires-Dist: {needs}\n",
        )
        archive.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{about}/entry_points.txt", "[console_scripts]\ngreet = greeting:main\n")
        archive.writestr(f"{about}/RECORD", "")
    return file
