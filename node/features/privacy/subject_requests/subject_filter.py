"""Separates a person's parts of a classified value from those of other people, without decrypting anything."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final

from node.values.classified_format import HEAD_BYTES, KeyScope, key_scope_at, token_bytes
from node.values.encrypted_format import (
    format_encrypted_text,
    replace_encrypted,
    replace_encrypted_texts,
    wrap_encrypted_body,
)
from node.values.references import text_element

OTHER_PEOPLE_PLACEHOLDER: Final = "[left out: about other people]"


def redact_other_people(value: bytes, rows: Container[bytes]) -> bytes:
    """Replace everything that is encrypted under a key row outside `rows` with a placeholder."""

    def of_value(body: bytes) -> bytes:
        return (
            wrap_encrypted_body(body)
            if _is_under(key_scope_at(body, HEAD_BYTES), rows)
            else text_element(OTHER_PEOPLE_PLACEHOLDER)
        )

    def of_text(tokens: Sequence[str]) -> str | None:
        return None if _is_under(_key_scope_of_token(tokens[0]), rows) else OTHER_PEOPLE_PLACEHOLDER

    return replace_encrypted(
        value, of_value, lambda text: replace_encrypted_texts(text, of_text, key=_key_scope_of_token)
    )


def extract_own_parts(value: bytes, rows: Container[bytes]) -> list[bytes]:
    """Return the values and texts inside `value` that are encrypted under these key rows, as encoded values."""
    parts: list[bytes] = []

    def of_value(body: bytes) -> bytes:
        found = key_scope_at(body, HEAD_BYTES)
        # a loop index has no data class
        if found is not None and found[0].classes and _is_under(found, rows):
            parts.append(wrap_encrypted_body(body))
        return b""

    def of_text(tokens: Sequence[str]) -> str:
        if _is_under(_key_scope_of_token(tokens[0]), rows):
            parts.append(
                text_element("".join([format_encrypted_text("a" * 16, token, []) for token in tokens]))
            )
        return ""

    replace_encrypted(
        value, of_value, lambda text: replace_encrypted_texts(text, of_text, key=_key_scope_of_token)
    )
    return parts


def _key_scope_of_token(token: str) -> tuple[KeyScope, int] | None:
    return key_scope_at(token_bytes(token))


def _is_under(found: tuple[KeyScope, int] | None, rows: Container[bytes]) -> bool:
    return found is not None and found[0].row in rows
