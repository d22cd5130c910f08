"""The tokens of a piece of JavaScript, with their positions and matching brackets."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.javascript import tokens_of
from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError

CHARS_MAX: Final = 200_000
DOTS: Final = (".", "?.")
_KEYWORDS: Final = frozenset(
    {"return", "typeof", "void", "await", "in", "of", "instanceof", "else", "case", "new"}
)


class JavaScriptTokens:
    """Tokenized JavaScript.

    `words` is padded with empty strings, so that callers can look two tokens back and eight forward. `starts` has the
    offset of each word in the code, and `partners` maps each bracket to the matching one.
    """

    def __init__(self, code: str) -> None:
        if len(code) > CHARS_MAX:
            raise UnsupportedN8nNodeError(f"Its JavaScript has more than {CHARS_MAX:,} characters.")
        found = [(0, ""), (0, ""), *tokens_of(code), *[(len(code), "")] * 8]
        self.starts, self.words = [start for start, _ in found], [word for _, word in found]
        self.partners: dict[int, int] = {}
        opened: list[int] = []
        for at, word in enumerate(self.words):
            if word in ("(", "[", "{"):
                opened.append(at)
            elif word == ")" and code[self.starts[at]] == "`":  # A template literal without substitutions.
                self.partners[at] = at
            elif word in (")", "]", "}") and opened:
                self.partners[at] = opened.pop()
                self.partners[self.partners[at]] = at

    def template_literals(self, code: str) -> list[range]:
        """Return the positions of the words of each outermost template literal."""
        found: list[range] = []
        for at, end in sorted(self.partners.items()):
            if code[self.starts[at]] == "`" and not (found and at in found[-1]):
                found.append(range(at, end + 1))
        return found

    def members(self) -> list[int]:
        """Return the positions of the words that follow a dot."""
        return [at for at in range(2, len(self.words) - 8) if self.words[at - 1] in DOTS]

    def names(self) -> list[int]:
        """Return the positions of the words that are not members, keys, or names that the code declares."""
        words = self.words
        declared = {
            words[at + 1] for at, word in enumerate(words) if word in ("const", "let", "var", "function")
        }
        return [
            at
            for at in range(2, len(words) - 8)
            if words[at - 1] not in DOTS
            and words[at] not in declared
            and not (words[at + 1] == ":" and words[at - 1] in ("{", ","))
        ]

    def chain(self, end: int) -> list[int]:
        """Return the outer positions of the chain of members and calls that ends at `end`, from last to first."""
        found, words = [], self.words
        while True:
            found.append(start := min(end, self.partners.get(end, end)))
            before = words[start - 1]
            is_value = before in (")", "]") or before[:1] in ("'", '"', "$", "_") or before[:1].isalnum()
            is_keyword = before in _KEYWORDS and words[start - 2] not in DOTS
            if before in DOTS:
                found.append(start - 1)
                end = start - 2
            elif words[start] in ("(", "[") and is_value and not is_keyword:
                end = start - 1
            else:
                return [*found, start - 1] if before == "new" else found
