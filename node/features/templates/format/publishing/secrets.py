"""Finds likely secrets with the patterns of detect-secrets and of the workflow importer's key removal.

The detectors are only used through their patterns and `analyze_string`, which makes no network requests and ignores
suppression comments.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from detect_secrets.core.plugins.util import get_mapping_from_secret_type_to_class
from detect_secrets.filters import heuristic
from detect_secrets.plugins.base import RegexBasedDetector
from detect_secrets.plugins.high_entropy_strings import Base64HighEntropyString, HexHighEntropyString
from detect_secrets.plugins.ip_public import IPPublicDetector
from detect_secrets.plugins.keyword import DENYLIST, KeywordDetector

from node.features.importers.converters.credentials import replace_credentials
from node.features.templates.format.publishing.fragments import TextFragment

_DETECTORS: Final[dict[str, Any]] = get_mapping_from_secret_type_to_class()
_PATTERN_DETECTORS: Final = [
    (kind().secret_type, pattern)
    for kind in sorted(_DETECTORS.values(), key=lambda kind: kind.__name__)
    if issubclass(kind, RegexBasedDetector) and kind is not IPPublicDetector
    for pattern in kind().denylist
]
_ENTROPY_DETECTORS: Final = (Base64HighEntropyString(), HexHighEntropyString())
_KEYWORD_DETECTOR: Final = KeywordDetector()
_KEYWORD: Final = re.compile(
    rf"""(?:{"|".join(DENYLIST)})\w{{0,30}}+[]'"]{{0,2}}\s{{0,9}}[:=]""", re.IGNORECASE
)
"""The keyword detector gets only each match and the text just after it, because it takes cubic time on long words."""
_ASSIGNED: Final = re.compile(r"\b(?:password|passwd|pwd)=([^\s;&\"'(),]{4,}+)(?![(),])", re.IGNORECASE)
_PLACEHOLDER: Final = re.compile(r"\{\{|\[secret |^\$|^<.*>$|^%\(?\w*\)?s$|^[\W_]*$|^[xX]+$")
_DIGEST_FIELD: Final = re.compile(
    r"(?i:(?:^|[_-])(?:ids?|uuid)|etag|sha\d*|md5|hash|digest|checksum|commit)$|[a-z]Ids?$"
)
_WINDOW: Final = 2000  # some of the patterns take quadratic time
_OVERLAP: Final = 500
_VALUE_CHARS_MAX: Final = 150
keywords_max: Final = 2000
"""The limit on keyword matches per template. The detector needs up to a millisecond for each."""


def count_keywords(fragment: TextFragment) -> int:
    """Count the occurrences of keywords such as `password=` in the fragment."""
    return sum(1 for _ in _KEYWORD.finditer(fragment.text or ""))


def secrets_in(fragment: TextFragment) -> Iterator[tuple[str, str]]:
    """Yield (value, description) for each likely secret. A value may be yielded more than once."""
    text = fragment.text or ""
    if len(text) < 4:
        return
    # A webhook's `secret` field holds the name of its signing secret, not the value.
    name = (
        "" if fragment.name == "secret" and fragment.path[:2] == ("schedule", "when") else fragment.name[-80:]
    )
    for line in text.split("\n"):
        for start in range(0, max(len(line) - _OVERLAP, 1), _WINDOW - _OVERLAP):
            for value, what in _scan_line(fragment, name, line[start : start + _WINDOW]):
                if not _PLACEHOLDER.search(value):
                    yield value, what


def _scan_line(fragment: TextFragment, name: str, text: str) -> Iterator[tuple[str, str]]:
    line = f'"{name}": "{text}"'
    for what, pattern in _PATTERN_DETECTORS:
        if pattern.search(line):
            for found in pattern.finditer(line):
                is_login = found[0].startswith("://")
                whole = found[0].strip('"=: ')
                yield found[1] if is_login else whole if whole in text else text, what
    keys: list[str] = []

    def collect(key: str, what: str) -> str:
        keys.append(key)
        return ""

    # Outside of an HTTP request, `key` usually identifies a file, a message or a cache entry.
    is_sent = any(each in ("headers", "query") for each in fragment.path)
    replace_credentials(collect, name if is_sent or name.lower() not in ("key", "code") else "", text)
    keys += _ASSIGNED.findall(text)
    searched = text if " " in text else line  # a sentence in such a field describes a password and is not one
    for found in _KEYWORD.finditer(searched):
        keys += _KEYWORD_DETECTOR.analyze_string(searched[found.start() : found.end() + _VALUE_CHARS_MAX])
    yield from ((each, "a key or password, judging by its name or format") for each in keys if each in text)
    if fragment.is_raw or _DIGEST_FIELD.search(name):
        return
    for detector in _ENTROPY_DETECTORS:
        for value in detector.analyze_string('"' + text.replace("`", '"') + '"'):
            is_random = (
                len(value) >= 16 and detector.calculate_shannon_entropy(value) > detector.entropy_limit
            )
            is_harmless = (
                value.isdigit() or heuristic.is_potential_uuid(value) or heuristic.is_sequential_string(value)
            )
            if is_random and not is_harmless:
                yield value, detector.secret_type
