"""Encrypts only the personal parts of a text, so that a masked reader still sees the rest.

The result is an ordinary string with encrypted texts (node/values/encrypted_format.py) in it. Readers decrypt or mask
each of them in place.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from node.values.encrypted_format import ENCRYPTED_TEXT_MARKER
from node.values.encryption import Encryptor
from node.values.references import text_element, text_of_element

parts_max: Final = 64
"""A text with more parts is encrypted as a whole, because each encrypted part adds about 100 characters."""
value_bytes_max: Final = 16 * 1024
"""A longer string value is encrypted as a whole, which takes half the space. Error messages have no such limit."""

_HTTP_STEP: Final = re.compile(r"(?:^|: )[A-Z]{3,7} .+?( answered [1-5][0-9]{2}(?:: | with ))")
_PACKAGE_STEP: Final = re.compile(r"^(?:[\w.-]+: )*[\w.:\[\]-]+( answers [1-5][0-9]{2}(?:[:,]? |$))")
_STATUS_BY_CODE: Final = {
    **dict.fromkeys(("http_status", "http_bad_json", "outcome_unknown"), _HTTP_STEP),
    **dict.fromkeys(("connection_failed", "rate_limited", "refused", "unavailable"), _PACKAGE_STEP),
    # The `http` step of language version 1, and the exceptions of urllib, requests, aiohttp and httpx.
    "step_failed": re.compile(
        r"^((?:HTTP request returned error status: |HTTPError: HTTP Error |HTTPError: (?=... (?:Client|Server) Error)"
        r"|ClientResponseError: (?=..., message=)|HTTPStatusError: (?:Client|Server) error ')[1-5][0-9]{2}(?:[:,]? |$))"
    ),
}


class MaskableTextPart(NamedTuple):
    """A part of a text. `encryptor` is None if the part has no personal data."""

    text: str
    encryptor: Encryptor | None = None


def status_words(message: str, code: str) -> str:
    """Return the words of an error message that name its HTTP status, or "" if it has none."""
    pattern = _STATUS_BY_CODE.get(code)
    found = pattern and pattern.search(message)
    return found[1] if found else ""


def status_parts(message: str, code: str, encryptor: Encryptor) -> list[MaskableTextPart]:
    """Split an error message so that only the words that name its HTTP status stay readable."""
    status = status_words(message, code)
    if not status:
        return [MaskableTextPart(message, encryptor)]
    before, _, after = message.partition(status)
    return [
        part
        for part in (
            MaskableTextPart(before, encryptor),
            MaskableTextPart(status),
            MaskableTextPart(after, encryptor),
        )
        if part.text
    ]


class PartialEncryptor(Encryptor):
    """Encrypts each part of a text with the keys of that part.

    `split` returns the parts of a text, or None if they are unknown. `whole` then encrypts the text, as it does every
    value that is not a string. `plain` is for parts without personal data, which a tenant may encrypt at rest.
    """

    def __init__(
        self, whole: Encryptor, plain: Encryptor, split: Callable[[str], Sequence[MaskableTextPart] | None]
    ) -> None:
        self._whole = whole
        self._plain = plain
        self._split = split

    def encrypt(self, value: bytes) -> bytes:
        """Encrypt an encoded value. Only a string is split."""
        text = text_of_element(value) if len(value) <= value_bytes_max else None
        parts = None if text is None else self._parts_of(text)
        if parts is None:
            return self._whole.encrypt(value)
        if not any(part.encryptor for part in parts):
            return self._plain.encrypt(value)
        return text_element(self._encrypt_parts(parts, "", []))  # No hash of the text may outlive an erasure.

    def encrypt_text(
        self, text: str, *, phrases: Sequence[str] = (), like: Callable[[str], str] = str
    ) -> str:
        """Encrypt each part of a message with its own keys. The hash and the visible `phrases` cover all parts."""
        parts = self._parts_of(text)
        if parts is None:
            return self._whole.encrypt_text(text, phrases=phrases, like=like)
        if not any(part.encryptor for part in parts):
            return self._plain.encrypt_text(text, phrases=phrases, like=like)
        return self._encrypt_parts(
            parts, like(text), [phrase for phrase in phrases if phrase and phrase in text]
        )

    def _parts_of(self, text: str) -> Sequence[MaskableTextPart] | None:
        """Return the parts, or None if the text must be encrypted as a whole.

        The parts no longer add up to a text from which a secret was redacted.
        """
        parts = self._split(text)
        if parts is None or len(parts) > parts_max or "".join([part.text for part in parts]) != text:
            return None
        readable = "".join([part.text for part in parts if part.encryptor is None])
        return parts if readable and ENCRYPTED_TEXT_MARKER not in readable else None

    def _encrypt_parts(self, parts: Sequence[MaskableTextPart], compared: str, phrases: list[str]) -> str:
        texts, readable = [], ""
        for text, encryptor in parts:
            if encryptor is None:
                readable += text
                continue
            if readable:
                texts.append(self._plain.encrypt_part(readable, compared, []))
            texts.append(encryptor.encrypt_part(text, compared, phrases))
            readable, phrases = "", []
        if readable:
            texts.append(self._plain.encrypt_part(readable, compared, []))
        return "".join(texts)
