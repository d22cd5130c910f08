"""Master keys, which encrypt the data keys and secrets.

They exist only where the operator put them and in the memory of nodes. They are never in the log, a snapshot, a backup
or a runner.

A file, an environment variable and a command's output all use one format: one key per line (32 bytes in base64), with
the current one first. `#` starts a comment. Older keys must stay listed until
`thaiyyal-node cluster encryption rewrap` has run.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES: Final = 32
ID_BYTES: Final = 4
VARIABLE: Final = "THAIYYAL_MASTER_KEY"
KEY_ADVICE: Final = (  # `set -C` stops the shell from overwriting a key.
    "Start every node with --master-key-file master.key. If the cluster has never had a key, create one with "
    "`(umask 077; set -C; thaiyyal-node cluster encryption create-key > master.key)`, and store a copy in a safe place"
)
KEYS_MAX: Final = 100
TEXT_BYTES_MAX: Final = 64 * 1024
COMMAND_TIMEOUT_S: Final = 30.0
_NONCE_BYTES: Final = 12


class MasterKeyInvalid(Exception):
    """The master keys cannot be loaded or do not match the data. The message reveals no key material."""


def new_key_text(random: bytes) -> str:
    """Format 32 random bytes as one line of a master key file."""
    return base64.b64encode(random).decode()


class MasterKeys:
    """The master keys of a node. The first one is used for encryption."""

    def __init__(self, keys: list[bytes]) -> None:
        self._keys = {
            hashlib.sha256(b"thaiyyal master key" + key).digest()[:ID_BYTES]: AESGCM(key) for key in keys
        }
        self.current: Final = next(iter(self._keys))

    def __repr__(self) -> str:
        return f"MasterKeys({', '.join(self.ids())})"

    def ids(self) -> list[str]:
        """Return the keys' ids, which are safe to display."""
        return [id.hex() for id in self._keys]

    def wrap(self, name: str, secret: bytes, nonce: bytes) -> bytes:
        """Encrypt a secret with the current key, bound to `name`. `nonce` must be 12 random bytes."""
        ciphertext = self._keys[self.current].encrypt(nonce, secret, name.encode())
        return self.current + nonce + ciphertext

    def unwrap(self, name: str, wrapped: bytes) -> bytes:
        """Decrypt a secret that was wrapped for `name`. Raises `MasterKeyInvalid`."""
        id, nonce = wrapped[:ID_BYTES], wrapped[ID_BYTES : ID_BYTES + _NONCE_BYTES]
        key = self._keys.get(id)
        if key is None:
            raise MasterKeyInvalid(
                f"it is encrypted with the master key {id.hex()}, but this node has {', '.join(self.ids())}: "
                "add that key to the node's keys"
            )
        try:
            return key.decrypt(nonce, wrapped[ID_BYTES + _NONCE_BYTES :], name.encode())
        except InvalidTag, ValueError:
            raise MasterKeyInvalid("the stored data was damaged or changed") from None

    def is_current(self, wrapped: bytes) -> bool:
        """Return whether the value is encrypted with the current key."""
        return wrapped.startswith(self.current)


def parse_keys(text: str) -> MasterKeys:
    """Parse master keys. Raises `MasterKeyInvalid`, with the number of an invalid line."""
    keys: list[bytes] = []
    for number, line in enumerate(text.splitlines(), start=1):
        line = line.partition("#")[0].strip()
        if not line:
            continue
        try:
            key = base64.b64decode(line, validate=True)
        except binascii.Error, ValueError:
            key = b""
        if len(key) != KEY_BYTES:
            raise MasterKeyInvalid(
                f"line {number} is not a key: expected 32 random bytes in base64, as printed by "
                "`thaiyyal-node cluster encryption create-key`"
            )
        keys.append(key)
    if not keys:
        raise MasterKeyInvalid(
            "it contains no key; generate one with `thaiyyal-node cluster encryption create-key`"
        )
    if len(keys) > KEYS_MAX:
        raise MasterKeyInvalid(f"there are {len(keys)} keys (limit {KEYS_MAX})")
    return MasterKeys(keys)


def read_master_keys(
    *, file: Path | None, command: str | None, environment: Mapping[str, str]
) -> MasterKeys | None:
    """Load the keys from the one configured source, or return None. Blocks, and raises `MasterKeyInvalid`."""
    given = [
        name
        for name, is_set in (
            ("--master-key-file", file is not None),
            ("--master-key-command", command is not None),
            (VARIABLE, bool(environment.get(VARIABLE))),
        )
        if is_set
    ]
    if len(given) > 1:
        raise MasterKeyInvalid(f"{' and '.join(given)} both provide master keys; use only one of them")
    if file is not None:
        source, text = f"the master key file {file}", _text_of_file(file)
    elif command is not None:
        source, text = "the output of --master-key-command", _text_of_command(command)
    elif given:
        source, text = VARIABLE, environment[VARIABLE]
    else:
        return None
    try:
        return parse_keys(text)
    except MasterKeyInvalid as error:
        raise MasterKeyInvalid(f"{source}: {error}") from None


def _text_of_file(path: Path) -> str:
    try:
        with path.open("rb") as file:
            return _decoded(file.read(TEXT_BYTES_MAX))
    except OSError as error:
        raise MasterKeyInvalid(f"the master key file {path} cannot be read: {error.strerror}") from None


def _text_of_command(command: str) -> str:
    """Run a command without a shell and return its output. This is how an external key service is used."""
    try:
        done = subprocess.run(  # noqa: S603 - the operator's own command
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
    except ValueError as error:
        raise MasterKeyInvalid(f"--master-key-command cannot be parsed: {error}") from None
    except subprocess.TimeoutExpired:
        raise MasterKeyInvalid(
            f"--master-key-command did not finish within {COMMAND_TIMEOUT_S:g} s"
        ) from None
    except OSError as error:
        raise MasterKeyInvalid(f"--master-key-command cannot be run: {error.strerror}") from None
    if done.returncode:
        stderr = done.stderr.decode("utf-8", "replace").strip()[-300:]
        raise MasterKeyInvalid(f"--master-key-command exited with status {done.returncode}: {stderr}")
    return _decoded(done.stdout[:TEXT_BYTES_MAX])


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")
