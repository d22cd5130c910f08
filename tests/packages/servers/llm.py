"""llama.cpp with a model that is made on the spot, and talks nonsense."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.packages.servers.daemons import TOOLS, daemon, free_ports

LLAMA = shutil.which("llama-server")
GGUF = TOOLS / "gguf/bin/gguf-dump"


@contextmanager
def llama() -> Iterator[dict[str, Any]]:
    """The fields of a connection."""
    (port,) = free_ports(1)
    token = "key-of-the-test"
    with tempfile.TemporaryDirectory(prefix="llama-") as name:
        maker = Path(__file__).with_name("llm_model.py")
        subprocess.run([GGUF.with_name("python"), "-I", maker, "tiny"], cwd=name, check=True)
        command = [
            LLAMA,
            "-m",
            "tiny",
            "--host",
            "127.0.0.1",
            "--port",
            port,
            "--api-key",
            token,
            "--offline",
        ]
        command += [
            "-t",
            1,
            "-np",
            1,
            "--chat-template",
            "chatml",
            "--no-jinja",
            "--embeddings",
            "--pooling",
            "mean",
        ]
        with daemon(
            command, [port], ready=b"model loaded", cwd=name, env={"HOME": name, "OMP_NUM_THREADS": "1"}
        ):
            yield {"url": f"http://127.0.0.1:{port}/v1", "token": token, "model": "tiny"}
