"""Runs llama.cpp and Ollama with a tiny generated model whose output is random."""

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
OLLAMA = TOOLS / "ollama/bin/ollama"  # Ollama crashes if it shares an environment with llama.cpp.
GGUF = TOOLS / "gguf/bin/gguf-dump"


@contextmanager
def llama() -> Iterator[dict[str, Any]]:
    """Run llama.cpp and yield its connection fields."""
    (port,) = free_ports(1)
    token = "key-of-the-test"
    with tempfile.TemporaryDirectory(prefix="llama-") as name:
        _write_model(name)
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


@contextmanager
def ollama() -> Iterator[dict[str, Any]]:
    """Yield the fields of a connection to Ollama. The model has a context of 256 tokens, one for each character."""
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="ollama-") as name:
        _write_model(name)
        template = "{{ range .Messages }}<{{ .Role }}>{{ .Content }}{{ end }}<assistant>"
        Path(name, "Modelfile").write_text(f'FROM ./tiny\nTEMPLATE "{template}"\nPARAMETER num_thread 1\n')
        env = {
            "HOME": name,
            "OLLAMA_HOST": f"127.0.0.1:{port}",
            "OLLAMA_NO_CLOUD": "1",
            "OLLAMA_CONTEXT_LENGTH": "256",
        }
        with daemon([OLLAMA, "serve"], [port], cwd=name, env=env):
            subprocess.run([OLLAMA, "create", "tiny"], cwd=name, env=env, check=True, capture_output=True)
            yield {"url": f"http://127.0.0.1:{port}/v1", "model": "tiny"}


def _write_model(folder: str) -> None:
    maker = Path(__file__).with_name("llm_model.py")
    subprocess.run([GGUF.with_name("python"), "-I", maker, "tiny"], cwd=folder, check=True)
