"""Reads `.gitignore` and files with its syntax. Importing this module is slow, so do it only when it is needed."""

from __future__ import annotations

import io
import os
from pathlib import Path

from dulwich.ignore import IgnoreFilter, IgnoreFilterManager, read_ignore_patterns

from cli.common.files import InvalidDocumentFile
from node.language.loading.source import SourceInvalid, decode_text


def read_ignore_file(path: Path) -> IgnoreFilter:
    """Return the rules of a file, which may be missing, or have a byte-order mark and Windows line endings."""
    content = path.read_bytes() if os.path.isfile(path) else b""
    try:
        content = decode_text(content).encode()
    except SourceInvalid as error:
        # Git compares bytes, so a comment may be in any 8-bit encoding. In UTF-16, no pattern would match.
        if b"\0" in content:
            raise InvalidDocumentFile(str(path), error.message, None) from None
    return IgnoreFilter(read_ignore_patterns(io.BytesIO(content)))


def git_rules(folder: Path) -> tuple[IgnoreFilterManager, str]:
    """Return the ignore rules of the enclosing repository, and the path of `folder` in it.

    A repository that ignores all of `folder` does not contain it, so its rules do not apply.
    """
    for top in (folder, *folder.parents):
        if os.path.exists(top / ".git"):
            rules = _GitRules(str(top), [read_ignore_file(top / ".git/info/exclude")], False)
            prefix = "".join(f"{part}/" for part in folder.relative_to(top).parts)
            if not prefix or not rules.may_prune_directory(prefix):
                return rules, prefix
            break
    return _GitRules(str(folder), [], False), ""


class _GitRules(IgnoreFilterManager):
    """dulwich's rules, which would otherwise take a byte-order mark for a part of the first pattern."""

    def _load_path(self, path: str) -> IgnoreFilter | None:
        if path not in self._path_filters:
            self._path_filters[path] = read_ignore_file(Path(self._top_path, path, ".gitignore"))
        return self._path_filters[path]
