"""Explains a `FileNotFoundError` for a file that was not deployed with the code."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Final

_NAMED_MAX: Final = 10
_folders: tuple[str, ...] = ()
_data_files: list[str] = []


def remember_deployed_files(folder: str, names: Iterable[str]) -> None:
    """Record the folder that this process imports deployed code from, and the names of the files of that code."""
    global _folders, _data_files
    _folders = (f"{folder}/", f"{os.path.realpath(folder)}/")
    _data_files = sorted(name for name in names if not name.endswith(".py") and ".dist-info/" not in name)


def missing_file_hint(error: BaseException) -> str:
    """Return the text to append to an error's message, or "" if the error is not about a data file."""
    if not _folders or not isinstance(error, FileNotFoundError) or not isinstance(error.filename, str):
        return ""
    path = os.path.normpath(error.filename)
    if not os.path.isabs(path) and "." in path:  # A name without a dot is more likely a program.
        text = "A relative path does not start at the code's folder"
    elif folder := next(filter(path.startswith, _folders), ""):
        text = f"{path.removeprefix(folder)} was not deployed"
    else:
        return ""
    more = f" and {len(_data_files) - _NAMED_MAX} more" if len(_data_files) > _NAMED_MAX else ""
    return (
        f'. {text}. A data file is deployed if the code names it or its folder, as in Path(__file__).parent / "data", '
        "unless it is a secret or is excluded by .gitignore or .thaiyyalignore. "
        f"Deployed data files: {', '.join(_data_files[:_NAMED_MAX]) or 'none'}{more}"
    )
