"""Writes the samples of the given feature levels, each with the code and libraries of its commit.

python -m tests.stored_data.generate 18 19 functions-20
"""

from __future__ import annotations

import json
import os
import socket
import sys
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.history import python_of, source_of, versions
from node.identity.master_keys import new_key_text
from tests.stored_data import contents, functions, samples
from tests.support.nodes.node_process import ROOT, NodeProcess
from tests.support.samples.planted_faults import running_services
from tests.waiting import eventually

HOST = "sample-host"


def generate(kind: str, level: int, work: Path) -> None:
    stores = {functions.store: [level]} if kind == "functions" else contents.CONTENTS
    version, folder = versions()[level], work / "sample"
    folder.mkdir()
    (folder / "master.key").touch(0o600)
    (folder / "master.key").write_text(new_key_text(os.urandom(32)))
    (folder / "stores.json").write_text(json.dumps({"file": {"folder": "secrets"}}))
    (folder / "secrets").mkdir()
    (work / "sitecustomize.py").write_text(
        f"{samples.clock_code(samples.WRITTEN_AT)}import socket\nsocket.gethostname = lambda: {HOST!r}\n"
    )
    env = {"PYTHONPATH": f"{work}{os.pathsep}{source_of(version.commit)}", "LOGNAME": samples.USER}
    expected: dict[str, Any] = {"commit": version.commit}
    with running_services(work) as (_, options):
        options += samples.node_options(folder, level)
        if level >= 19:  # OpenSSL reads the real clock, so it would reject the certificate of a second node.
            options += ["--region", "eu", "--home", "eu", "--insecure"]
        node = NodeProcess(folder / "data", *options, env=env)
        node.program = (python_of(version.commit), "-m", "cli.main")
        node.cwd, node.log_path = work, work / "node.log"
        if level > 1 and kind == "level":
            node.options += contents.SHORT_HISTORY
        try:
            node.start()
            eventually(lambda: contents.level_of(node) == level, what=f"feature level {level}")
            for store, levels in stores.items():
                if level in levels:
                    with node.client() as client:
                        expected[store.__name__] = store(node, client)
        finally:
            node.kill()
    for name in (
        "local-access.json",
        "neighbours.json",
    ):  # Nodes recreate these files, which hold ports and paths.
        (node.data_dir / name).unlink(missing_ok=True)
    files = {
        str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None
        for path in folder.rglob("*")
        if "__pycache__" not in path.parts
    }
    for name, content in {**files, "expected values": json.dumps(expected).encode()}.items():
        for local in (work, ROOT, sys.prefix):
            assert os.fsencode(local) not in (content or b""), f"{name} contains the path {local}"
    samples.save(f"{kind}-{level:02}", files, expected)


if __name__ == "__main__":
    socket.gethostname = lambda: HOST  # The client finds the credential of a local node by the host name.
    for argument in sys.argv[1:] or sys.exit(__doc__):
        with tempfile.TemporaryDirectory() as temporary:
            kind, _, level = argument.rpartition("-")
            generate(kind or "level", int(level), Path(temporary))
        print(f"Wrote the sample {argument}.", flush=True)
