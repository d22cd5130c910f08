"""Encrypts and decrypts debug bundles in the `age` format.

This requires `pyrage`, which `thaiyyal-node[debug]` installs. Error messages never include text that could be a private
key.
"""

from __future__ import annotations

import binascii
import os
from collections.abc import Iterator, Sequence
from typing import Any, Final

from cli.common import exits
from cli.common.files import read_bytes, text_of

recipients_max: Final = 100
_KEYS_BYTES_MAX: Final = 1024 * 1024
_HEAD_BYTES_MAX: Final = 128 * 1024  # Each RSA recipient takes about 700 bytes.
_BINARY: Final = b"age-encryption.org/"
_ARMOR: Final = b"-----BEGIN AGE ENCRYPTED FILE-----"
_ARMOR_END: Final = b"-----END AGE ENCRYPTED FILE-----"
_BOM: Final = b"\xef\xbb\xbf"
_AGE_IDENTITY_PREFIX: Final = "AGE-SECRET-KEY-"
_PUBLIC_KEY_HINT: Final = "a public key is `age1…` as `age-keygen` prints it, `ssh-ed25519 …` or `ssh-rsa …`"


class BundleDecryptionError(Exception):
    """A debug bundle cannot be decrypted. The message gives the reason and the fix."""


def is_age_encrypted(content: bytes) -> bool:
    """Return whether the content is in the binary or the armored `age` format."""
    return content[:1024].removeprefix(_BOM).lstrip().startswith((_BINARY, _ARMOR))


def parse_recipients(given: Sequence[str]) -> list[Any]:
    """Parse public keys, or files with one key per line. An invalid key ends the command."""
    recipients = [_recipient(key, where) for text in given for key, where in _public_keys(text)]
    if len(recipients) > recipients_max:
        raise exits.Stop(f"--for: more than {recipients_max} keys (recipients_max)", exits.USAGE)
    return recipients


def encrypt_bundle(content: bytes, recipients: Sequence[Any]) -> bytes:
    """Encrypt the content so that any one of the recipients can decrypt it."""
    pyrage = _pyrage("--for")
    try:
        return bytes(pyrage.encrypt(content, list(recipients)))
    except pyrage.EncryptError as error:
        raise exits.Stop(f"--for: cannot encrypt for these keys: {error}", exits.USAGE) from None


def decrypt_bundle(content: bytes, identities: Sequence[str]) -> bytes:
    """Decrypt a bundle with the private key files in `identities`.

    Raises `BundleDecryptionError`. A file that contains no key ends the command.
    """
    content = content.removeprefix(_BOM).lstrip()
    is_armored = content.startswith(_ARMOR)
    head = _head_of_armored(content) if is_armored else content[:_HEAD_BYTES_MAX]
    if b"\n-> scrypt " in head[:100]:
        raise BundleDecryptionError(
            "the bundle is encrypted with a passphrase: decrypt it with `age -d -o OPEN.tnx FILE` first"
        )
    if not identities:
        raise BundleDecryptionError("the bundle is encrypted: give your private key with --identity FILE")
    if b"\n--- " not in head or head.partition(b"\n--- ")[0].count(b"\n-> ") > recipients_max + 1:
        raise BundleDecryptionError(
            f"the encryption header is damaged, or lists more than {recipients_max} keys (recipients_max)"
        )
    pyrage = _pyrage("an encrypted bundle")
    keys = [key for path in identities for key in _secret_keys(path)]
    try:
        return bytes(pyrage.decrypt(content.rstrip() + b"\n" if is_armored else content, keys))
    except (pyrage.DecryptError, OSError) as error:
        if "No matching keys" in str(error):
            raise BundleDecryptionError(
                "the bundle is encrypted for someone else: no --identity key decrypts it"
            ) from None
        raise BundleDecryptionError(
            "the bundle was truncated or modified after encryption: ask for a new copy"
        ) from None


def _head_of_armored(content: bytes) -> bytes:
    digits = b"".join(content[len(_ARMOR) : _HEAD_BYTES_MAX * 2].partition(_ARMOR_END)[0].split())
    try:
        return binascii.a2b_base64(digits[: len(digits) // 4 * 4])
    except binascii.Error:
        return b""


def _public_keys(text: str) -> Iterator[tuple[str, str]]:
    """Yield (key, source location) for a literal key, or for each key in a file."""
    if (
        text.strip().upper().startswith(_AGE_IDENTITY_PREFIX)
        or "PRIVATE KEY" in text
        or not os.path.exists(text)
    ):
        yield text.strip(), "--for"
        return
    lines = list(_lines_of(text))
    if not lines:
        raise exits.Stop(f"--for {text}: this file has no key; {_PUBLIC_KEY_HINT}", exits.USAGE)
    for number, line in lines:
        yield line, f"--for {text}, line {number}"


def _recipient(key: str, where: str) -> Any:
    pyrage = _pyrage("--for")
    if _AGE_IDENTITY_PREFIX in key.upper() or "PRIVATE KEY" in key:
        problem = (
            "this is a private key; give its public key, which `age-keygen -y` or `ssh-keygen -y` prints"
        )
        raise exits.Stop(f"{where}: {problem}", exits.USAGE)
    try:
        return (pyrage.ssh if key.startswith("ssh-") else pyrage.x25519).Recipient.from_str(key)
    except pyrage.RecipientError:
        if key.startswith(("age1", "ssh-ed25519 ", "ssh-rsa ")):
            problem = f"{ascii(key[:24])[1:-1]}… is truncated, mistyped, or of a type that needs a plugin"
        else:
            problem = "this is neither a public key nor a file of public keys"
        raise exits.Stop(f"{where}: {problem}; {_PUBLIC_KEY_HINT}", exits.USAGE) from None


def _secret_keys(path: str) -> list[Any]:
    pyrage = _pyrage("--identity")
    if _AGE_IDENTITY_PREFIX in path.upper() or "PRIVATE KEY" in path:
        raise exits.Stop("--identity takes a file name, not the private key itself", exits.USAGE)
    lines = list(_lines_of(path))
    by_age = "decrypt the bundle with `age -d -i KEY -o OPEN.tnx FILE` first"
    try:
        if lines and "PRIVATE KEY" in lines[0][1]:
            return [pyrage.ssh.Identity.from_buffer("".join(f"{line}\n" for _, line in lines).encode())]
        if keys := [line for _, line in lines if line.startswith(_AGE_IDENTITY_PREFIX)]:
            return [*map(pyrage.x25519.Identity.from_str, keys)]
    except pyrage.IdentityError:
        problem = f"its key is damaged, has a passphrase or is of an unsupported type; {by_age}"
        raise exits.Stop(f"--identity {path}: {problem}", exits.USAGE) from None
    problem = f"this file has no private key: expected `{_AGE_IDENTITY_PREFIX}1…` or an SSH private key"
    if any(line.startswith("AGE-PLUGIN-") for _, line in lines):
        problem = f"its key needs a plugin: {by_age}"
    raise exits.Stop(f"--identity {path}: {problem}", exits.USAGE)


def _lines_of(path: str) -> Iterator[tuple[int, str]]:
    content = read_bytes(path, _KEYS_BYTES_MAX)
    if is_age_encrypted(content):
        raise exits.Stop(f"{path} is itself encrypted: use the output of `age -d {path}`", exits.USAGE)
    for number, line in enumerate(text_of(path, content).splitlines(), 1):
        if (line := line.strip()) and not line.startswith("#"):
            yield number, line


def _pyrage(what: str) -> Any:
    try:
        import pyrage
    except ImportError:
        how = "thaiyyal-node self python -m pip install 'thaiyyal-node[debug]'"
        raise exits.Stop(f"{what} needs the pyrage package: {how}", exits.USAGE) from None
    return pyrage
