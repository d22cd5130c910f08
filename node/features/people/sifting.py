"""Of a value that is still marked: what is the person's, and what is not. Nothing is opened here."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final

from node.values.marked import HEAD_BYTES, Lock, lock_at, token_bytes
from node.values.references import text_element
from node.values.sealed import extension, rewritten, rewritten_texts, sealed_text

OTHERS: Final = "[left out: about other people]"


def without_others(value: bytes, rows: Container[bytes]) -> bytes:
    """With OTHERS in the place of what is marked under any row but these."""

    def of_value(body: bytes) -> bytes:
        return extension(body) if _is_under(lock_at(body, HEAD_BYTES), rows) else text_element(OTHERS)

    def of_text(tokens: Sequence[str]) -> str | None:
        return None if _is_under(_lock(tokens[0]), rows) else OTHERS

    return rewritten(value, of_value, lambda text: rewritten_texts(text, of_text, key=_lock))


def parts_under(value: bytes, rows: Container[bytes]) -> list[bytes]:
    """The values and texts in it that are marked under these rows, each as a value."""
    parts: list[bytes] = []

    def of_value(body: bytes) -> bytes:
        found = lock_at(body, HEAD_BYTES)
        if found is not None and found[0].classes and _is_under(found, rows):  # an index has none
            parts.append(extension(body))
        return b""

    def of_text(tokens: Sequence[str]) -> str:
        if _is_under(_lock(tokens[0]), rows):
            parts.append(text_element("".join([sealed_text("a" * 16, token, []) for token in tokens])))
        return ""

    rewritten(value, of_value, lambda text: rewritten_texts(text, of_text, key=_lock))
    return parts


def _lock(token: str) -> tuple[Lock, int] | None:
    return lock_at(token_bytes(token))


def _is_under(found: tuple[Lock, int] | None, rows: Container[bytes]) -> bool:
    return found is not None and found[0].row in rows
