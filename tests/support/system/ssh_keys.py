"""Creates keys and signatures with the real `ssh-keygen`. Tests that use them are skipped if it is missing."""

from __future__ import annotations

import base64
import shutil
import subprocess
from pathlib import Path

import pytest

NAMESPACE = "thaiyyal-workflow"


def ssh_keygen(*arguments: str | Path, given: bytes = b"") -> bytes:
    """Run `ssh-keygen`, assert that it succeeds, and return its output."""
    program = shutil.which("ssh-keygen")
    if program is None:
        pytest.skip("ssh-keygen is not installed (Debian: openssh-client)")
    command = [program, *map(str, arguments)]
    # The empty environment hides any SSH agent.
    done = subprocess.run(command, input=given, capture_output=True, timeout=60, env={})
    assert done.returncode == 0, done.stderr
    return done.stdout


class Key:
    """A new key pair, stored at `path` and in the `.pub` file next to it."""

    def __init__(self, path: Path, *kind: str) -> None:
        ssh_keygen("-q", "-N", "", "-C", f"{path.name}@laptop", "-f", path, *(kind or ("-t", "ed25519")))
        self.path = path
        self.public_path = path.with_name(f"{path.name}.pub")
        self.public = self.public_path.read_text()

    @property
    def fingerprint(self) -> str:
        return ssh_keygen("-l", "-f", self.public_path).split()[1].decode()

    def sign(self, content: bytes, *options: str, namespace: str = NAMESPACE) -> str:
        return ssh_keygen("-Y", "sign", "-n", namespace, "-f", self.path, *options, given=content).decode()


def strings(*fields: bytes) -> bytes:
    """Encode fields as length-prefixed SSH strings."""
    return b"".join(len(each).to_bytes(4) + each for each in fields)


def armored(blob: bytes) -> str:
    return f"-----BEGIN SSH SIGNATURE-----\n{base64.encodebytes(blob).decode()}-----END SSH SIGNATURE-----\n"


def blob_of(signature: str) -> bytes:
    return base64.b64decode("".join(signature.splitlines()[1:-1]))
