"""Redirects a package's output and logging to the running step's log, or else to the real streams."""

from __future__ import annotations

import logging
import sys
from typing import Any, Final, TextIO

from thaiyyal.host.steps import current_call

_LINE_CHARS_MAX: Final = 65_536


class _Stream:
    def __init__(self, name: str, original: TextIO) -> None:
        self._name = name
        self._original = original

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)

    def write(self, text: str, /) -> int:
        call = current_call.get(None)
        if call is None or call.is_over:
            return self._original.write(text)
        printed = call.printed = call.printed or {}
        *lines, rest = (printed.pop(self._name, "") + text).split("\n")
        if len(rest) > _LINE_CHARS_MAX:
            lines.append(rest)
        elif rest:
            printed[self._name] = rest
        for line in lines:
            call.report_log(self._name, line, {})
        return len(text)


class _Handler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        call = current_call.get(None)
        try:
            if call is not None and not call.is_over:
                call.report_log(
                    "log", self.format(record), {"level": record.levelname.lower(), "logger": record.name}
                )
            elif record.levelno >= logging.WARNING:
                print(self.format(record), file=sys.stderr)
        except Exception:
            self.handleError(record)


def capture() -> None:
    """Start capturing stdout, stderr and logging. Call this before the package is loaded."""
    sys.stdout, sys.stderr = _Stream("stdout", sys.stdout), _Stream("stderr", sys.stderr)
    logging.basicConfig(level=logging.INFO, handlers=[_Handler()], format="%(message)s")
