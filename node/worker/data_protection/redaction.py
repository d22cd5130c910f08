"""Takes secrets out of what a task leaves behind: results, errors, heartbeats, log lines.

A step hands a secret to somebody outside, who may send it back, as it was or as part of something. Found are the secret
itself and its usual disguises: JSON's escapes, URL encoding, hexadecimal digits, and base64 wherever it begins in a
longer text (`Authorization: Basic …`). What a step turns into something else (a hash, a number) is not recognized.
"""

from __future__ import annotations

import base64
import heapq
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, AnyStr, Final
from urllib.parse import quote, quote_plus

from node.language import codec
from node.language.steps import uris
from node.language.values import Bytes
from node.values.references import elements, text_element, text_of_element

_FORM_CHARS_MIN: Final = 6
"""A shorter piece of base64 would be found in ordinary texts."""
_CUT_CHARS_MIN: Final = 5
"""Error texts are cut at some length; so much of a secret at their end says too much."""
_CUT_TEXT_CHARS_MIN: Final = 40
"""No shorter text was cut. That counts for fields, as many are ordinary words: `local` is not the host `localhost`."""
PART_CHARS_MIN: Final = 6
"""A shorter text, such as a port, stands in ordinary results too."""
_LINE_CHARS_MIN: Final = 16
_ENCODED_TOKENS_MAX: Final = 32
"""Of the tokens of one attempt, the newest."""
_SIGNATURE_CHARS_MIN: Final = 80
_TOKEN: Final = "[secret token]"  # noqa: S105


class TokenRedactor:
    """Those that the cluster has signed for one attempt: there may be thousands, each of a kilobyte. All are found by
    their header, which names our key, whole or cut off; the newest in their disguises too."""

    def __init__(self) -> None:
        self._headers: tuple[str, ...] = ()
        self._encoded_forms: tuple[tuple[str, ...], ...] = ()

    def add(self, token: str) -> None:
        """One at a time; others may take out meanwhile."""
        header = token.partition(".")[0]
        if header not in self._headers:
            self._headers += (header,)
        forms = sorted(set(iter_encoded_forms(token)) - {token}, key=len, reverse=True)
        self._encoded_forms = (*self._encoded_forms, (*forms, token.rpartition(".")[2]))[
            -_ENCODED_TOKENS_MAX:
        ]

    def redact(self, text: str) -> str:
        """With `[secret token]` in the place of each."""
        for header in self._headers:
            if header in text:
                text = re.sub(re.escape(header) + r"\.[\w-]*(?:\.[\w-]+)?", _TOKEN, text, flags=re.ASCII)
        if len(text) >= _SIGNATURE_CHARS_MIN:
            for forms in self._encoded_forms:
                for form in forms:
                    text = text.replace(form, _TOKEN)
        return text


class Redactor:
    """For the secrets of one task: name -> value."""

    def __init__(
        self, secrets: Mapping[str, str] | tuple[tuple[str, str], ...], tokens: TokenRedactor | None = None
    ) -> None:
        self._tokens = tokens
        self._names: dict[str, str] = {}
        for name, value in secrets if isinstance(secrets, tuple) else secrets.items():
            for form in filter(None, iter_encoded_forms(value)):
                self._names.setdefault(form, name)
        self._in_texts = {form: f"[secret {name}]" for form, name in self._names.items()}
        self._forms = {
            form.encode("utf-8", "surrogatepass"): placeholder.encode()
            for form, placeholder in self._in_texts.items()
        }
        self._prefixes = {form[:_CUT_CHARS_MIN] for form in self._forms}

    def may_be_in(self, encoded: bytes) -> bool:
        """A quick look: False if it holds none of the secrets."""
        return any(map(encoded.__contains__, self._prefixes))

    def text(self, text: str) -> str:
        """With `[secret NAME]` in the place of each, and of one whose end was cut off with the text's."""
        if self._tokens is not None:
            text = self._tokens.redact(text)
        text = _replace_all(text, self._in_texts)
        for form, name in self._names.items():
            if "." in name and len(text) < _CUT_TEXT_CHARS_MIN:
                continue
            prefix = form[:_CUT_CHARS_MIN]
            at = text.find(prefix, max(len(text) - len(form), 0))
            while at >= 0:
                if form.startswith(text[at:]):
                    return f"{text[:at]}[secret {name}]"
                at = text.find(prefix, at + 1)
        return text

    def value(self, encoded: bytes) -> bytes:
        """The same for the texts and files of an encoded value, keys of objects included."""
        if self._tokens is None and not self.may_be_in(encoded):
            return encoded
        parts: list[bytes] = []
        last = 0
        for at, end in elements(encoded):
            text = text_of_element(encoded[at:end])
            if text is not None:
                parts += (encoded[last:at], text_element(self.text(text)))
                last = end
            elif codec.extension_type_of(encoded[at : at + 6]) == codec.BYTES:
                parts += (encoded[last:at], self._file(encoded[at:end]))
                last = end
        parts.append(encoded[last:])
        return b"".join(parts)

    def _file(self, encoded: bytes) -> bytes:
        file = codec.decode(encoded)
        data = file.data
        if self._tokens is not None:
            data = self._tokens.redact(data.decode("latin-1")).encode("latin-1")
        data = _replace_all(data, self._forms)
        labels = [label and self.text(label) for label in (file.type, file.name)]
        return codec.encode(Bytes(data, *labels))

    def fields(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Of a log line."""
        return {
            self.text(name): value if isinstance(value, bool | int | float | None) else self.text(str(value))
            for name, value in fields.items()
        }


def _replace_all(text: AnyStr, placeholders: Mapping[AnyStr, AnyStr]) -> AnyStr:
    """From the left, the longest first. By no pattern: `re` keeps those, and takes seconds for a large secret."""
    matches = sorted([(text.find(form), -len(form), form) for form in placeholders if form in text])
    parts: list[AnyStr] = []
    done = 0
    while matches:
        at, _, form = heapq.heappop(matches)
        if at >= done:
            parts += (text[done:at], placeholders[form])
            done = at + len(form)
        if (at := text.find(form, done)) >= 0:
            heapq.heappush(matches, (at, -len(form), form))
    parts.append(text[done:])
    return text[:0].join(parts)


def iter_secret_parts(name: str, value: Any) -> Iterator[tuple[str, str]]:
    """(name, text) of all in a secret that is looked for: `db.password` of one that has fields."""
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from iter_secret_parts(f"{name}.{key}", item)
    elif value is not None and len(text := str(value)) >= PART_CHARS_MIN:
        yield name, text


def iter_encoded_forms(secret: str) -> Iterator[str]:
    """The secret and its disguises."""
    yield secret
    data = secret.encode("utf-8", "surrogatepass")
    for printed in (
        repr(secret)[1:-1],
        ascii(secret)[1:-1],
        repr(data)[2:-1],
    ):  # in an object that Python prints
        yield printed
        if "'" in secret and '"' not in secret:  # beside a text that has the other kind of quote
            yield printed.replace("'", "\\'")
    if "\n" in secret:  # what is printed leaves line by line; those that frame a key tell nothing
        lines = map(str.strip, secret.split("\n"))
        yield from (line for line in lines if len(line) >= _LINE_CHARS_MIN and not line.startswith("-----"))
    for ascii_only in (True, False):
        escaped = json.dumps(secret, ensure_ascii=ascii_only)[1:-1]
        yield escaped
        yield escaped.replace("/", "\\/")
    in_urls = (
        uris.encode_path_segment(secret),
        uris.encode_query_component(secret),
        uris.encode_invalid_chars(secret),
    )
    for quoted in (quote(data), quote(data, safe=""), quote_plus(data), *in_urls):
        yield quoted
        yield re.sub(r"%[0-9A-F]{2}", lambda found: found[0].lower(), quoted)
    yield data.hex()
    yield data.hex().upper()
    for before in range(3):
        # what stands before the secret moves its bits; the digits at the ends are shared with its neighbours
        length = before + len(data)
        digits = base64.b64encode(bytes(before) + data).decode().rstrip("=")
        inner = digits[(0, 2, 3)[before] : length * 8 // 6]
        if len(inner) >= _FORM_CHARS_MIN:
            yield inner
            yield inner.replace("+", "-").replace("/", "_")
