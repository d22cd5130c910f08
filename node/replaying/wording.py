"""Results in which the engine quotes a definition: the id of a step that has failed, the text of a condition. That
these read otherwise is no other result. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from workflow.plan import StepPlan
from workflow.values import Value

_OF_IDS: Final = frozenset({"failed_step", "step", "node", "signal", "place", "message", "error_message"})
_OF_CONDITIONS: Final = frozenset({"condition", "case"})
_QUOTED: Final = re.compile(r" \(at character \d+ of: .*", re.DOTALL)
_TEXT_CHARS_MAX: Final = 5000
_IDS_IN_TEXT_MAX: Final = 12
_DEPTH_MAX: Final = 200


class Wording:
    """Of two definitions. False where they have the same."""

    def __init__(self, renamed: Mapping[str, str], pairs: Iterable[tuple[StepPlan, StepPlan]]) -> None:
        self._renamed = renamed
        self._conditions: set[tuple[str, str]] = set()
        self._is_reworded = bool(renamed)
        for was, step in pairs:
            if was.step.raw != step.step.raw:
                self._is_reworded = True
                self._conditions |= set(zip(_conditions(was), _conditions(step), strict=False))
        ids = "|".join(map(re.escape, sorted(renamed, key=len, reverse=True)))
        self._ids = re.compile(rf"(?<!\w)({ids})(?!\w)") if renamed else None

    def __bool__(self) -> bool:
        return self._is_reworded

    def as_today(self, was: Value, would_be: Value, name: str = "", depth: int = 0) -> Value:
        """`was`, with the words of `would_be` where only these differ."""
        if type(was) is not type(would_be) or depth > _DEPTH_MAX:
            return was
        if type(was) is dict:
            return {at: self.as_today(each, would_be.get(at), at, depth + 1) for at, each in was.items()}
        if type(was) is list:
            paired = [self.as_today(*pair, "", depth + 1) for pair in zip(was, would_be, strict=False)]
            return paired + was[len(paired) :]
        if type(was) is not str or was == would_be:
            return was
        if name in _OF_CONDITIONS:
            return would_be if (was, would_be) in self._conditions else was
        return would_be if name in _OF_IDS and self._says_the_same(was, would_be) else was

    def _says_the_same(self, was: str, would_be: str) -> bool:
        was, would_be = _QUOTED.sub("", was), _QUOTED.sub("", would_be)
        pieces = self._ids.split(was) if self._ids is not None and len(was) <= _TEXT_CHARS_MAX else [was]
        if len(pieces) > 2 * _IDS_IN_TEXT_MAX:
            return was == would_be
        pattern = [
            f"(?:{re.escape(piece)}|{re.escape(self._renamed[piece])})" if at % 2 else re.escape(piece)
            for at, piece in enumerate(pieces)
        ]
        return was == would_be or (len(pieces) > 1 and re.fullmatch("".join(pattern), would_be) is not None)


def _conditions(step: StepPlan) -> list[str]:
    data = step.step.raw or {}
    cases = data.get("cases") if step.type == "switch" else None
    if type(cases) is list:
        return [str(case.get("when")) if isinstance(case, dict) else "" for case in cases]
    return [str(data.get("condition") or data.get("expression"))]
