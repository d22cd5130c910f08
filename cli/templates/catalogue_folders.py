"""Indexes and signs a template catalogue in a local folder, and reads it for upload."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from cli.common import exits
from cli.ui.output import note
from cli.ui.text import abbreviate_list, one_line
from node.features.templates.folder import read_catalogue_files, read_file
from node.features.templates.format.editions import REBUILD_INDEX_HINT
from node.features.templates.format.index import (
    INDEX,
    NAMESPACE,
    SIGNATURE,
    CatalogueIndex,
    CatalogueRefused,
    CatalogueSizeCounter,
    encode_index,
    is_package_file,
    read_index,
)
from node.features.templates.format.packed import pack_catalogue

EXPIRES_S: Final = 90 * 86_400.0
_ATTRIBUTES: Final = "# catalogue.json has the hash of every file: Git must not convert line ends.\n* -text\n"


class CatalogueIndexResult(NamedTuple):
    """The result of indexing a folder. `left_out` maps each folder that nodes will reject to the reason."""

    catalogue: CatalogueIndex
    templates: int
    left_out: dict[str, str]


def write_catalogue_index(
    folder: Path, *, private_key: Path | None = None, expires_s: float = EXPIRES_S
) -> CatalogueIndexResult:
    """Write the catalogue's index with the next sequence number, and sign it with `ssh-keygen`.

    Without a key, any previous signature is removed. A failure ends the command and leaves the index and signature
    unchanged.
    """
    with _exit_on_error(folder):
        files = dict(read_catalogue_files(folder))
        before = _read_existing_index(folder)
        contents, _ = pack_catalogue(
            {path: content for path, content in files.items() if not is_package_file(path)}
        )
        if not files and before is None:
            raise CatalogueRefused(
                "no templates found: a template is a subfolder with workflow.json and template.json"
            )
        index = CatalogueIndex(
            name=before.name
            if before
            else one_line(folder.resolve().name)[:200].encode(errors="replace").decode(),
            number=before.number + 1 if before else 1,
            expires=datetime.fromtimestamp(int(time.time() + expires_s), UTC),
            files={path: hashlib.sha256(content).hexdigest() for path, content in files.items()},
        )
        content = encode_index(index)
        CatalogueSizeCounter().count(INDEX, len(content))
        signature = None if private_key is None else _sign(content, private_key)
        _replace(folder / INDEX, content)
        if signature is None:
            (folder / SIGNATURE).unlink(missing_ok=True)
        else:
            _replace(folder / SIGNATURE, signature)
        if not os.path.lexists(folder / ".gitattributes"):
            _replace(folder / ".gitattributes", _ATTRIBUTES.encode())
    return CatalogueIndexResult(index, len(contents.entries), contents.left_out)


def files_to_send(folder: Path) -> dict[str, bytes]:
    """Return the index, the signature and the indexed files, or all templates if there is no index.

    The node validates them. Content that no catalogue may contain ends the command.
    """
    with _exit_on_error(folder):
        files, index = dict(read_catalogue_files(folder)), _read_existing_index(folder)
        if index is None:
            return files
        if unindexed := sorted(files.keys() - index.files.keys()):
            how = f"thaiyyal-node templates catalogues index {folder}"
            note(
                one_line(
                    f"skipped files that {INDEX} does not list: {abbreviate_list(unindexed)}; to include them: {how}"
                )
            )
        sent, sizes = {}, CatalogueSizeCounter()
        for path in (INDEX, SIGNATURE, *index.files):
            with suppress(FileNotFoundError, NotADirectoryError):
                sent[path] = files[path] if path in files else read_file(folder, path)
                sizes.count(path, len(sent[path]) if path in index.files else 0)
        return sent


@contextmanager
def _exit_on_error(folder: Path) -> Iterator[None]:
    try:
        yield
    except CatalogueRefused as error:
        raise exits.Stop(one_line(f"{folder}: {error}"), exits.NOT_OK) from None
    except OSError as error:
        raise exits.Stop(one_line(f"{error.filename or folder}: {error.strerror}"), exits.NOT_OK) from None


def _read_existing_index(folder: Path) -> CatalogueIndex | None:
    if not os.path.lexists(folder / INDEX):
        return None
    try:
        return read_index(read_file(folder, INDEX))
    except CatalogueRefused as error:  # Existing subscribers would reject a restart at number 1.
        why = str(error).removesuffix(f": {REBUILD_INDEX_HINT}")
        raise CatalogueRefused(
            f"{why}; restore {INDEX}, because the next sequence number is based on it"
        ) from None


def _sign(content: bytes, private_key: Path) -> bytes:
    """Return the SSH signature of `content`.

    `ssh-keygen` does its own prompting for a passphrase or a touch, and accepts a `.pub` file for a key in the agent.
    """
    program = shutil.which("ssh-keygen")
    if program is None:
        raise exits.Stop(
            "--sign needs ssh-keygen, which comes with OpenSSH (Debian: openssh-client)", exits.NOT_OK
        )
    command = [program, "-q", "-Y", "sign", "-n", NAMESPACE, "-f", str(private_key.absolute())]
    done = subprocess.run(command, input=content, stdout=subprocess.PIPE, check=False)  # noqa: S603
    if done.returncode or not done.stdout:
        raise exits.Stop(
            f"ssh-keygen could not sign with {private_key}, so nothing was written", exits.NOT_OK
        )
    return done.stdout


def _replace(path: Path, content: bytes) -> None:
    """Replace a file atomically, so that a web server never serves part of it. Symlinks are not followed."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    with temporary.open("xb") as file:
        file.write(content)
    temporary.replace(path)
