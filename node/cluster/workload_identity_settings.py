"""Settings for workload identity: the issuer URL, and the lifetimes of tokens and keys
(node/features/access/workload_identity).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

LIFE_S_MAX: Final = 300.0
_LIFE_S_MIN: Final = 2.0  # tokens count in whole seconds
_ISSUER_CHARS_MAX: Final = 255  # the limit of AWS


@dataclass(frozen=True, slots=True, kw_only=True)
class NameSettings:
    """Workload identity settings. Only voters use them, and all voters need the same values. Raises `ValueError`."""

    issuer: str = ""
    """The `iss` claim of workload identity tokens. Defaults to the API URL of the leader when tokens were first
    needed."""
    life_s: float = LIFE_S_MAX
    """Lifetime of a workload identity token or certificate."""
    notice_s: float = 86_400.0
    """Time for which a new signing key is published before it is used."""
    key_life_s: float = 30 * 86_400.0
    """Time for which a key signs before it is rotated; 0 means that it is rotated only manually."""

    def __post_init__(self) -> None:
        if self.issuer:
            _check_issuer(self.issuer)
        if not _LIFE_S_MIN <= self.life_s <= LIFE_S_MAX:
            raise ValueError(f"--identity-life must be from 2s to 5m, not {self.life_s:g}s")
        if 0 < self.key_life_s < self.notice_s:
            raise ValueError(
                "--identity-key-life must not be less than --identity-notice, because a key is used until "
                "its successor has been published for that long; use 0 to rotate only with `access identity "
                "rotate`"
            )


def _check_issuer(url: str) -> None:
    try:
        parts = urlsplit(url)
        is_address = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_address = False
    if not is_address or not url.isascii() or not url.isprintable() or any(char in url for char in " @?#"):
        raise ValueError(
            f"--identity-issuer {url[:200]!r} must be a URL such as https://flows.example.org, with only a "
            "scheme, a host, and an optional port and path"
        )
    if "/.well-known" in parts.path:
        before = url.partition("/.well-known")[0]
        raise ValueError(f"--identity-issuer must be the part of the URL before /.well-known: use {before}")
    if len(url) > _ISSUER_CHARS_MAX:
        raise ValueError(
            f"--identity-issuer has {len(url)} characters, but cloud providers accept at most {_ISSUER_CHARS_MAX}"
        )
