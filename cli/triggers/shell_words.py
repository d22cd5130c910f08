"""The words of a command as a POSIX shell reads it: quotes, variables, `$(…)`, redirections. Nothing is run.

`shlex` knows no `$(…)`, and cannot tell '$x' from "$x".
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
# For private use, so that no text has them. Python's strings may hold them, and they are no blanks.
_FIRST_PLACEHOLDER: Final = 0xE000


class UnsupportedShellSyntax(ValueError):
    """What the shell would do cannot be told. The text goes on after `the command`."""


class ShellCommand(NamedTuple):
    """One command. Where its output goes is left out."""

    words: list[str]  # each $(…) in them is a mark, one character
    substitutions: dict[str, str]  # what stands between its brackets, by the mark


def read_command(text: str, variables: Mapping[str, str]) -> ShellCommand:
    """Raises ShellUnclear, also for several commands and for a variable that is not given."""
    reader = _Reader(text, variables)
    return ShellCommand(reader.words(), reader.substitutions)


def hide_placeholders(text: str) -> str:
    """For people."""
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
                raise UnsupportedShellSyntax(f"goes on with {self._text[self._position :][:40]!r}")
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
        """Of a word, outside of quotes or with them."""
        char = self._peek()
        if char == "'":
            end = self._text.find("'", self._position + 1)
            if end < 0:
                raise UnsupportedShellSyntax("has a quote that does not end")
            start, self._position = self._position + 1, end + 1
            return self._text[start:end]
        if char != '"':
            return self._read_char(in_quotes=False)
        self._position += 1
        piece = ""
        while self._peek() != '"':
            if self._peek() == "":
                raise UnsupportedShellSyntax("has a quote that does not end")
            piece += self._read_char(in_quotes=True)
        self._position += 1
        return piece

    def _read_char(self, *, in_quotes: bool) -> str:
        """One character, or what stands for others."""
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
                raise UnsupportedShellSyntax(f"uses ${name}, which it has from somewhere else")
            return self._variables[name]
        if found := _SPECIAL_PARAMETER.match(self._text, start):
            raise UnsupportedShellSyntax(f"uses {found[0]}, which the shell fills in")
        if self._text.startswith(("$((", "${"), start):
            raise UnsupportedShellSyntax(f"computes {self._text[start:][:40]!r}")
        if self._text.startswith("$(", start):
            inner = self._read_substitution()
        elif self._text[start] == "`":
            end = self._text.find("`", start + 1)
            if end < 0:
                raise UnsupportedShellSyntax("has a ` that does not end")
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
                raise UnsupportedShellSyntax("has a $( that does not end")
            if char in "()":
                self._position += 1
                depth += 1 if char == "(" else -1
            else:
                self._piece()
        return self._text[start : self._position - 1]
