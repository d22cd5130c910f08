"""Parses the JSON and YAML files of a workflow folder, and parses a file again only if it has changed.

As in Git, a file is unchanged if its size and timestamps are the same. A file that was written recently can change
again within the resolution of its timestamps, so its text is compared instead.
"""

from __future__ import annotations

import stat
import threading
import time
from collections import OrderedDict
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cli.common.files import InvalidDocumentFile, read_text
from cli.workflows.definition_files import form_of
from node.language.loading.source import SourceFormat, SourceInvalid, WorkflowSource, read_source

if TYPE_CHECKING:
    from cli.workflows.workflow_tree import WorkflowTree

cached_chars_max: Final = 4 * 1024 * 1024
"""The limit for the text of all cached files. The least recently used ones are dropped."""
TIMESTAMP_RESOLUTION_S: Final = 2.0
"""The resolution of the coarsest file system, FAT."""


@dataclass(slots=True)
class ParsedFile:
    """A file's content, which all readers share. `definition` is set once it has passed the checks of a workflow."""

    source: WorkflowSource
    definition: WorkflowTree | None = None
    state: tuple[int, int, int] | None = None  # the size and timestamps, if any later write changes them


class _Cache:
    def __init__(self) -> None:
        self._files: OrderedDict[tuple[int, int, SourceFormat | None], ParsedFile] = OrderedDict()
        self._chars = 0

    def parse(self, path: Path) -> ParsedFile:
        form, now = form_of(path), time.time()
        try:
            status = path.stat()
        except OSError:  # Reading the file reports the reason.
            return ParsedFile(read_source(read_text(str(path)), form))
        key = status.st_dev, status.st_ino, form
        state = status.st_size, status.st_mtime_ns, status.st_ctime_ns
        file = self._files.get(key)
        if file is None or file.state != state:
            text = read_text(str(path))
            if file is None or file.source.text != text:
                previous, file = file, ParsedFile(read_source(text, form))
                self._files[key] = file
                self._chars += len(text) - (len(previous.source.text) if previous else 0)
            is_old = now - max(status.st_mtime, status.st_ctime) > TIMESTAMP_RESOLUTION_S
            file.state = state if is_old and stat.S_ISREG(status.st_mode) else None
        self._files.move_to_end(key)
        while self._chars > cached_chars_max:
            self._chars -= len(self._files.popitem(last=False)[1].source.text)
        return file


_CACHE: Final = _Cache()
_LOCK: Final = threading.Lock()


def parse_file(path: Path) -> ParsedFile:
    """Parse a JSON or YAML file with any content. Raises `Stop` if it is invalid."""
    try:
        with _LOCK:
            return _CACHE.parse(path)
    except SourceInvalid as error:
        raise InvalidDocumentFile(str(path), error.message, error.position) from None
