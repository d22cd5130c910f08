"""Decides which data files must not be uploaded: secrets, ignored files, and the folders of other programs."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from cli.project.layout import is_source

if TYPE_CHECKING:
    from dulwich.ignore import IgnoreFilter, IgnoreFilterManager

IGNORE_FILE: Final = ".thaiyyalignore"
LISTED: Final = f"{IGNORE_FILE} excludes it"
TEMPORARY: Final = "it is hidden or temporary"
FOREIGN: Final = "it belongs to a virtual environment, another tool or a node's data directory"
SECRET: Final = "it seems to hold a secret"  # noqa: S105 - a message

_SECRET_NAME: Final = re.compile(
    r".*\.(env|env\.\w+|key|pem|p8|p12|pfx|ppk|jks|keystore|kdbx|token|tfstate|tfvars)|id_(rsa|dsa|ecdsa|ed25519)"
    r"|kubeconfig|(credentials|secrets?|passwords?|token|api[-_]?keys?)(\.(json|ya?ml|toml|ini|txt))?"
    r"|(.*[._-])?(credentials|secrets)([._-]\w+)?\.(json|ya?ml|toml|ini|cfg|conf|csv)|_?netrc|pgpass"
    r"|client_secret.*\.json",
    re.IGNORECASE,
)
_PRIVATE_KEY: Final = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----")
_MASTER_KEY_FILE_BYTES_MAX: Final = 64 * 1024
_FOREIGN_NAMES: Final = (".git", ".thaiyyal", "node_modules", "site-packages")
_FOREIGN_MARKERS: Final = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "security/cluster.json")


class DataRules:
    """The rules for the files below `root`, a project or the folder from which a deployed file is imported.

    Names are relative to `root`, and that of a folder ends with a slash.
    """

    def __init__(self, root: Path) -> None:
        self._root = Path(os.path.realpath(root))

    def objection(self, name: str) -> str:
        """Return why a file or folder is not uploaded, or "" if only its content could prevent that."""
        target = Path(os.path.realpath(self._root / name))
        is_inside = target.is_relative_to(self._root)
        found = self._objection_to_name(name, is_inside)
        if not found and is_inside and target not in (self._root / name, self._root):
            # A symlink gives a file a second name, which must not get it past the rules.
            return self._objection_to_name(
                f"{target.relative_to(self._root)}{'/' * name.endswith('/')}", True
            )
        return found

    def is_foreign(self, name: str) -> bool:
        """Return whether a name is in a virtual environment, a node's data directory or a similar folder."""
        folders = [self._root / each for each in PurePosixPath(f"{name}_").parents[:-1]]
        return any(
            folder.name in _FOREIGN_NAMES or any(os.path.exists(folder / each) for each in _FOREIGN_MARKERS)
            for folder in folders
        )

    def holds_key(self, name: str, content: bytes) -> bool:
        """Return whether a file holds a private key or a master key, and was not explicitly included."""
        return (bool(_PRIVATE_KEY.search(content)) or _is_master_key(content)) and (
            self._own.is_ignored(name) is not False
        )

    def _objection_to_name(self, name: str, is_inside: bool) -> str:
        path = PurePosixPath(name)
        folders = [f"{each}/" for each in reversed(path.parents[:-1])]
        if self.is_foreign(name):
            return FOREIGN
        if os.fsencode(name).decode(errors="replace") != name:
            return "its name is not valid UTF-8"
        if path.parts[0].endswith((".pth", ".dist-info")):
            return "Python would take it for a part of an installed library; move it into a subfolder"
        verdicts = [self._own.is_ignored(each) for each in (*folders, name)]
        if verdicts[-1] is not None:
            return LISTED if verdicts[-1] else ""
        if not all(map(is_source, path.parts)) or path.suffix == ".log":
            return TEMPORARY
        if False not in verdicts:
            git, prefix = self._git
            if not is_inside:
                return f"a symlink leads to it, and it is outside {self._root}"
            if git.is_ignored(prefix + name) and (
                not name.endswith("/") or git.may_prune_directory(prefix + name)
            ):
                return ".gitignore excludes it"
        return SECRET if any(map(_SECRET_NAME.fullmatch, path.parts)) else ""

    @cached_property
    def _own(self) -> IgnoreFilter:
        from cli.common.ignore_files import read_ignore_file  # Most code has no data files.

        return read_ignore_file(self._root / IGNORE_FILE)

    @cached_property
    def _git(self) -> tuple[IgnoreFilterManager, str]:
        from cli.common.ignore_files import git_rules

        return git_rules(self._root)


def _is_master_key(content: bytes) -> bool:
    from node.identity.master_keys import MasterKeyInvalid, parse_keys

    with suppress(MasterKeyInvalid, UnicodeError):
        return len(content) <= _MASTER_KEY_FILE_BYTES_MAX and bool(parse_keys(content.decode()))
    return False
