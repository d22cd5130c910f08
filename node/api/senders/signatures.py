"""Verifies webhook signatures against a shared secret, using the raw bytes of the request.

    Scheme                                        Signed with HMAC-SHA256             Has a timestamp
    github (also Meta)                            BODY                                no
    stripe                                        TIME.BODY                           yes
    slack                                         v0:TIME:BODY                        yes
    standard-webhooks (also Svix)                 ID.TIME.BODY                        yes
    {"header": "X-Token"}                         nothing; the header is the secret   no
    {"header": "X-Signature", "hmac": "sha256"}   BODY, with the named hash           no

During a secret rotation, a webhook may have several secrets, and a sender may send several signatures.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import re
from base64 import urlsafe_b64decode
from binascii import a2b_base64, unhexlify
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from node.language.durations import format_duration

SignatureScheme: TypeAlias = str | Mapping[str, str]
"""The value of a webhook's `signed` setting."""

signature_chars_max: Final = 4096
"""The longest signature header. Stripe and Svix include one signature for each secret."""


_HEADER_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,100}")
_HASHES: Final = ("sha256", "sha512")
_SIGNATURE_PREFIX: Final = re.compile(r"\A[\w-]{1,20}[= ]")
"""Matches a label such as `sha256=` or `v1=`. Base64 padding cannot match, because it comes after 43 characters."""


class SignatureInvalid(ValueError):
    """Raised if a signature is not accepted. The message is for the webhook's owner, not for the sender."""


class _Signed(NamedTuple):
    """The signatures in a request's headers, and the data that is needed to verify them."""

    signatures: list[bytes]
    prefix: str = ""  # the signed text that precedes the body
    at: int | None = None  # Unix seconds
    hash_name: str = "sha256"


def check_scheme(scheme: Any, secrets: Sequence[str]) -> None:
    """Raise a `ValueError` for the webhook's owner if the scheme or its secrets are invalid."""
    if isinstance(scheme, Mapping):
        header = scheme.get("header")
        is_known = (
            scheme.keys() <= {"header", "hmac"}
            and isinstance(header, str)
            and _HEADER_NAME.fullmatch(header) is not None
            and scheme.get("hmac", "sha256") in _HASHES
        )
    else:
        is_known = isinstance(scheme, str) and scheme in _SCHEMES
    if not is_known:
        named = ", ".join(_SCHEMES)
        raise ValueError(
            f'must be {named}; or a header that contains the secret: {{"header": "X-Token"}}; or a header that '
            f'contains an HMAC of the body ({", ".join(_HASHES)}): {{"header": "X-Signature", "hmac": "sha256"}}'
        )
    if not secrets:
        raise ValueError("a signed webhook needs a secret")
    for secret in secrets:
        _key(scheme, secret)


def is_custom_hmac(scheme: SignatureScheme | None) -> bool:
    """Return whether the scheme names a header that contains an HMAC of the body."""
    return isinstance(scheme, Mapping) and "hmac" in scheme


def verify_signature(
    scheme: SignatureScheme,
    secrets: Sequence[str],
    headers: Mapping[str, str],
    body: bytes,
    now: float,
    tolerance_s: float = 300.0,
) -> None:
    """Raise `SignatureInvalid` unless the request is signed with one of the secrets.

    If the scheme has a timestamp, it must be within `tolerance_s` of `now` (Unix seconds). `headers` comes from
    `header_map`.
    """
    if isinstance(scheme, str):
        signed = _SCHEMES[scheme](headers)
    elif is_custom_hmac(scheme):
        signed = _custom_hmac(scheme["header"].lower(), scheme["hmac"], headers)
    else:
        _check_header(scheme["header"].lower(), secrets, headers, body)
        return
    prefix = signed.prefix.encode()
    digests = [_digest(_key(scheme, secret), prefix, body, signed.hash_name) for secret in secrets]
    if not _any_equal(digests, signed.signatures):
        raise SignatureInvalid(
            "the signature does not match: the sender uses a different secret, or the body was changed in "
            "transit, for example by a proxy"
        )
    if signed.at is not None and abs(now - signed.at) > tolerance_s:
        age = format_duration(round(abs(now - signed.at)) * 10**9)
        when = f"{age} ago" if now > signed.at else f"{age} in the future"
        allowed = format_duration(round(tolerance_s * 10**9))
        raise SignatureInvalid(
            f"the request was signed {when}, but the tolerance is {allowed}: it was delayed or replayed, or a "
            "clock is wrong"
        )


def matches_secret(secrets: Iterable[str], sent: str) -> bool:
    """Return whether a string is one of the secrets, using constant-time comparison."""
    return _any_equal([_key("", secret) for secret in secrets], [sent.encode()])


def _any_equal(ours: Iterable[bytes], theirs: Sequence[bytes]) -> bool:
    return any(hmac.compare_digest(one, other) for one in ours for other in theirs)


def _digest(key: bytes, prefix: bytes, body: bytes, hash_name: str) -> bytes:
    mac = hmac.new(key, prefix, hash_name)
    mac.update(body)
    return mac.digest()


def _key(scheme: SignatureScheme, secret: str) -> bytes:
    """Convert a secret to an HMAC key, or raise `SignatureInvalid`."""
    key = secret.strip("\r\n").encode()  # a secret from a file may end with a newline
    if scheme == "standard-webhooks":
        try:
            key = a2b_base64(key.removeprefix(b"whsec_"), strict_mode=True)
        except ValueError:
            raise SignatureInvalid(
                "a secret of the webhook is not in the Standard Webhooks format (whsec_ followed by Base64)"
            ) from None
    if not key:
        raise SignatureInvalid("a secret of the webhook is empty")
    return key


# --- header formats of the providers ------------------------------------------------------------------------


def _github(headers: Mapping[str, str]) -> _Signed:
    name = "x-hub-signature-256"
    kind, _, signature = _header(headers, name).partition("=")
    return _Signed(_decoded(name, unhexlify, [signature] if kind == "sha256" else []))


def _stripe(headers: Mapping[str, str]) -> _Signed:
    name = "stripe-signature"
    fields = [field.strip().partition("=") for field in _header(headers, name).split(",")]
    at = ", ".join([value for key, _, value in fields if key == "t"])
    signatures = [value for key, _, value in fields if key == "v1"]
    return _Signed(_decoded(name, unhexlify, signatures), f"{at}.", _seconds(f"`t` of {name}", at))


def _slack(headers: Mapping[str, str]) -> _Signed:
    name = "x-slack-signature"
    version, _, signature = _header(headers, name).partition("=")
    at = _header(headers, "x-slack-request-timestamp", beside=name)
    signatures = _decoded(name, unhexlify, [signature] if version == "v0" else [])
    return _Signed(signatures, f"v0:{at}:", _seconds("x-slack-request-timestamp", at))


def standard_header_prefix(headers: Mapping[str, str]) -> str:
    """Return the prefix of the Standard Webhooks headers, which is `webhook` or `svix`."""
    return "svix" if "svix-signature" in headers and "webhook-signature" not in headers else "webhook"


def _standard(headers: Mapping[str, str]) -> _Signed:
    sender = standard_header_prefix(headers)
    name = f"{sender}-signature"
    sent = _header(headers, name)
    signatures = [each[3:] for each in sent.split() if each.startswith("v1,") and ", " not in sent]
    at = _header(headers, f"{sender}-timestamp", beside=name)
    prefix = f"{_header(headers, f'{sender}-id', beside=name)}.{at}."
    return _Signed(_decoded(name, a2b_base64, signatures), prefix, _seconds(f"{sender}-timestamp", at))


def _custom_hmac(name: str, hash_name: str, headers: Mapping[str, str]) -> _Signed:
    signatures = _digests_in(_header(headers, name), hash_name)
    if not signatures:
        raise SignatureInvalid(
            f"the header {name} contains no {hash_name} signature in hex or Base64; "
            "check which hash function the sender uses"
        )
    return _Signed(signatures, hash_name=hash_name)


def _digests_in(value: str, hash_name: str) -> list[bytes]:
    """Return the digests in a comma-separated header value. The length of each tells hex from Base64."""
    size, found = hashlib.new(hash_name).digest_size, []
    for item in value.split(","):
        text = _SIGNATURE_PREFIX.sub("", item.strip())
        with contextlib.suppress(ValueError):
            found.append(unhexlify(text) if len(text) == 2 * size else urlsafe_b64decode(f"{text}=="))
    return [digest for digest in found if len(digest) == size]


_SCHEMES: Final[dict[str, Callable[[Mapping[str, str]], _Signed]]] = {
    "github": _github,
    "stripe": _stripe,
    "slack": _slack,
    "standard-webhooks": _standard,
}
_SIGNED_BY: Final = {
    "x-hub-signature-256": "github",
    "stripe-signature": "stripe",
    "x-slack-signature": "slack",
    "webhook-signature": "standard-webhooks",
    "svix-signature": "standard-webhooks",
}


def _check_header(name: str, secrets: Sequence[str], headers: Mapping[str, str], body: bytes) -> None:
    sent = _header(headers, name)
    if name == "authorization" and sent[:7].lower() == "bearer ":
        sent = sent[7:]
    if matches_secret(secrets, sent):
        return
    for hash_name in _HASHES:
        if signatures := _digests_in(sent, hash_name):
            digests = [_digest(_key("", secret), b"", body, hash_name) for secret in secrets]
            if _any_equal(digests, signatures):
                raise SignatureInvalid(
                    f"the header {name} contains an HMAC of the body, not the secret itself; "
                    f'add "hmac": "{hash_name}" to `signed`'
                )
    raise SignatureInvalid(f"the header {name} does not match the webhook's secret")


def _header(headers: Mapping[str, str], name: str, *, beside: str = "") -> str:
    """Return a header, or raise `SignatureInvalid`. `beside` names the header that depends on it."""
    value = headers.get(name)
    if value is None:
        others = [f"{other} ({scheme})" for other, scheme in _SIGNED_BY.items() if other in headers]
        hint = f"it has {', '.join(others)}" if others else "configure the secret at the sender too"
        missing = f"{name}, which is required with {beside}" if beside else f"{name}; {hint}"
        raise SignatureInvalid(f"the request has no header {missing}")
    if len(value) > signature_chars_max:
        raise SignatureInvalid(
            f"the header {name} is too long (limit: signature_chars_max={signature_chars_max})"
        )
    return value


def _decoded(name: str, decode: Callable[[str], bytes], signatures: Iterable[str]) -> list[bytes]:
    """Decode the well-formed signatures, or raise `SignatureInvalid` if there are none."""
    found = []
    for signature in signatures:
        try:
            found.append(decode(signature))
        except ValueError:
            continue  # a sender may add a signature in a newer format
    if not found:
        raise SignatureInvalid(f"the header {name} has no valid signature, or was sent twice")
    return found


def _seconds(name: str, text: str) -> int:
    if not re.fullmatch("[0-9]{1,12}", text):
        raise SignatureInvalid(f"{name} is not a Unix timestamp, or was sent twice")
    return int(text)
