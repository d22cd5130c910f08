"""Splits a command into words as a POSIX shell does, without running anything.

It handles quotes, variables, `$(…)` and redirections. `shlex` does not support `$(…)`, and cannot distinguish '$x' from
"$x".
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

_VARIABLE: Final = re.compile(r"\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})", re.ASCII)
_SPECIAL_PARAMETER: Final = re.compile(r"\$[0-9@*#?$!-]")
_FD_DUPLICATION: Final = re.compile(r"\d*>&\s*(?:\d+|-)")
_OUTPUT_REDIRECT: Final = re.compile(r"(?:\d*|&)>[>|]?\s*")
_WORD_DELIMITERS: Final = frozenset(" \t\r\n;|&()<>")
# Private-use code points do not occur in normal text, are valid in Python strings, and are not whitespace.
_FIRST_PLACEHOLDER: Final = 0xE000


class UnsupportedShellSyntax(ValueError):
    """The shell's behaviour cannot be determined. The message continues a sentence that starts with `the command`."""


class ShellCommand(NamedTuple):
    """One parsed command, without its output redirections."""

    words: list[str]  # Each $(…) is replaced by one placeholder character.
    substitutions: dict[str, str]  # The command that each placeholder replaces.


def read_command(text: str, variables: Mapping[str, str]) -> ShellCommand:
    """Parse one command. Raises `UnsupportedShellSyntax`, including for multiple commands and unknown variables."""
    reader = _Reader(text, variables)
    return ShellCommand(reader.words(), reader.substitutions)


def hide_placeholders(text: str) -> str:
    """Replace placeholder characters with `$(…)`, for display."""
    return re.sub("[\ue000-\uf8ff]", "$(…)", text)


class _Reader:
    def __init__(self, text: str, variables: Mapping[str, str]) -> None:
        self._text = text
        self._variables = variables
        self._position = 0
        self.substitutions: dict[str, str] = {}

    def words(self) -> list[str]:
        found: list[str] = []
        while self._peek() != "":
            if self._peek().isspace():
                self._position += 1
            elif self._peek() == "#":
                break
            elif self._skip(_FD_DUPLICATION):
                pass
            elif self._skip(_OUTPUT_REDIRECT):
                self._word()
            elif self._peek() in _WORD_DELIMITERS:
                raise UnsupportedShellSyntax(f"continues with {self._text[self._position :][:40]!r}")
            else:
                found.append(self._word())
        return found

    def _peek(self) -> str:
        return self._text[self._position : self._position + 1]

    def _skip(self, pattern: re.Pattern[str]) -> bool:
        found = pattern.match(self._text, self._position)
        if found is not None:
            self._position = found.end()
        return found is not None

    def _word(self) -> str:
        word = ""
        while self._peek() not in _WORD_DELIMITERS and self._peek() != "":
            word += self._piece()
        return word

    def _piece(self) -> str:
        """Read the next quoted or unquoted part of a word."""
        char = self._peek()
        if char == "'":
            end = self._text.find("'", self._position + 1)
            if end < 0:
                raise UnsupportedShellSyntax("has an unclosed quote")
            start, self._position = self._position + 1, end + 1
            return self._text[start:end]
        if char != '"':
            return self._read_char(in_quotes=False)
        self._position += 1
        piece = ""
        while self._peek() != '"':
            if self._peek() == "":
                raise UnsupportedShellSyntax("has an unclosed quote")
            piece += self._read_char(in_quotes=True)
        self._position += 1
        return piece

    def _read_char(self, *, in_quotes: bool) -> str:
        """Read one character, escape sequence or expansion."""
        char = self._peek()
        if char in "$`":
            return self._read_expansion()
        self._position += 1
        if char != "\\":
            return char
        escaped = self._peek()
        self._position += 1
        return escaped if not in_quotes or escaped in tuple('"\\$`') else char + escaped

    def _read_expansion(self) -> str:
        start = self._position
        variable = _VARIABLE.match(self._text, start)
        if variable is not None:
            self._position = variable.end()
            name = variable[1] or variable[2]
            if name not in self._variables:
                raise UnsupportedShellSyntax(f"uses ${name}, which is not set in the crontab")
            return self._variables[name]
        if found := _SPECIAL_PARAMETER.match(self._text, start):
            raise UnsupportedShellSyntax(f"uses {found[0]}, which the shell expands")
        if self._text.startswith(("$((", "${"), start):
            raise UnsupportedShellSyntax(f"computes {self._text[start:][:40]!r}")
        if self._text.startswith("$(", start):
            inner = self._read_substitution()
        elif self._text[start] == "`":
            end = self._text.find("`", start + 1)
            if end < 0:
                raise UnsupportedShellSyntax("has an unclosed `")
            inner, self._position = self._text[start + 1 : end], end + 1
        else:
            self._position += 1
            return "$"
        placeholder = chr(_FIRST_PLACEHOLDER + len(self.substitutions))
        self.substitutions[placeholder] = inner
        return placeholder

    def _read_substitution(self) -> str:
        self._position += 2
        start = self._position
        depth = 1
        while depth:
            char = self._peek()
            if char == "":
                raise UnsupportedShellSyntax("has an unclosed $(")
            if char in "()":
                self._position += 1
                depth += 1 if char == "(" else -1
            else:
                self._piece()
        return self._text[start : self._position - 1]
