"""Finds the steps that a step's data may reference in language version 1."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from node.language.steps.base import Step

_REFERENCE = re.compile(r"node\.([A-Za-z0-9_-]*)", re.ASCII)
_PLAIN_ID = re.compile(r"[A-Za-z0-9_-]*", re.ASCII)
_ambiguous_references_max: Final = 20  # Per string. Beyond this, every step counts as referenced.


class ReferenceFinder:
    """Finds the steps whose results an expression in a step's data may read as `node.<id>`.

    An ID in an expression ends at the first dot, but may contain any other character. If the workflow has IDs with
    unusual characters, every ID that the text could mean counts.
    """

    def __init__(self, ids: Iterable[str]) -> None:
        self._ids = frozenset(ids)
        unusual_ids = [step_id for step_id in self._ids if not _PLAIN_ID.fullmatch(step_id)]
        self._unusual_id_lengths = sorted({len(step_id) for step_id in unusual_ids})

    def find(self, step: Step) -> set[str]:
        """Return the IDs that `step` references, which may include its own."""
        found: set[str] = set()
        for text in iter_strings(step.raw):
            if "node." in text:
                self._find_in(text, found)
        return found

    def _find_in(self, text: str, found: set[str]) -> None:
        matches = list(_REFERENCE.finditer(text))
        found.update(self._ids.intersection([match[1] for match in matches]))
        if not self._unusual_id_lengths:
            return
        if len(matches) > _ambiguous_references_max:
            found.update(self._ids)
            return
        for match in matches:
            start = match.start(1)
            candidates = [text[start : start + length] for length in self._unusual_id_lengths]
            found.update(self._ids.intersection(candidates))


def iter_strings(data: Any) -> Iterable[str]:
    """Yield all string values in nested data."""
    if type(data) is str:
        yield data
    elif isinstance(data, dict):
        for value in data.values():
            yield from iter_strings(value)
    elif type(data) is list:
        for value in data:
            yield from iter_strings(value)
