"""Verifies webhook signatures against a shared secret, using the raw bytes of the request.

    Scheme                               Signed text                         Has a timestamp
    github (also Meta)                   BODY                                no
    stripe                               TIME.BODY                           yes
    slack                                v0:TIME:BODY                        yes
    standard-webhooks (also Svix)        ID.TIME.BODY                        yes
    shopify, bitbucket                   BODY                                no
    twilio                               URL and sorted form fields          no
    {"header": "X-Token"}                nothing; the header is the secret   no
    {"header": …, "hmac": …, …}          as described (`hmac_schemes.py`)    optional

During a secret rotation, a webhook may have several secrets, and a sender may send several signatures.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import re
from binascii import a2b_base64, unhexlify
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from node.api.senders.hmac_schemes import HASHES, HEADER_NAME, HmacScheme, parse_hmac_scheme
from node.api.senders.parsing import is_urlencoded_form, urlencoded_pairs
from node.language.durations import format_duration

type SignatureScheme = str | Mapping[str, str]
"""The value of a webhook's `signed` setting."""

signature_chars_max: Final = 4096
"""The longest signature header. Stripe and Svix include one signature for each secret."""

_DESCRIBED_PRESETS: Final = {
    "shopify": parse_hmac_scheme({"header": "X-Shopify-Hmac-Sha256", "hmac": "sha256", "encoding": "base64"}),
    "bitbucket": parse_hmac_scheme(
        {"header": "X-Hub-Signature", "hmac": "sha256", "encoding": "hex", "prefix": "sha256="}
    ),
    "twilio": parse_hmac_scheme(
        {"header": "X-Twilio-Signature", "hmac": "sha1", "encoding": "base64", "text": "{url}{form}"}
    ),
}
_URL: Final = re.compile(r"(https?://(?:\[[^]/]*\]|[^:/?]*))(:[0-9]+)?(.*)")
"""Splits a URL into its scheme and host, its port, and the rest."""
_SIGNATURE_PREFIX: Final = re.compile(r"\A[\w-]{1,20}[= ]")
"""Matches a label such as `sha256=`. Base64 padding cannot match, because it follows 27 or more characters."""


class SignatureInvalid(ValueError):
    """Raised if a signature is not accepted. The message is for the webhook's owner, not for the sender."""


class _Signed(NamedTuple):
    """The signatures in a request's headers, and the data that is needed to verify them."""

    signatures: list[bytes]
    prefix: str = ""  # the signed text that precedes the body
    at: int | None = None  # Unix seconds


def check_scheme(scheme: Any, secrets: Sequence[str] | None) -> None:
    """Raise a `ValueError` for the webhook's owner if the scheme or its secrets are invalid.

    If `secrets` is None, only the scheme is checked.
    """
    if not isinstance(scheme, (str, Mapping)) or not (_description(scheme) or _is_basic_scheme(scheme)):
        named = ", ".join([*_SCHEMES, *_DESCRIBED_PRESETS])
        raise ValueError(
            f'must be {named}; or a header that contains the secret: {{"header": "X-Token"}}; or a header that '
            f'contains an HMAC ({", ".join(HASHES)}): {{"header": "X-Signature", "hmac": "sha256"}}'
        )
    if secrets is not None and not secrets:
        raise ValueError("a signed webhook needs a secret")
    for secret in secrets or ():
        _key(secret, _secret_encoding(scheme, _description(scheme)))


def _is_basic_scheme(scheme: SignatureScheme | None) -> bool:
    """Return whether the scheme needs no description. None, which means an unsigned webhook, needs none."""
    if isinstance(scheme, Mapping):
        header = scheme.get("header")
        return len(scheme) == 1 and isinstance(header, str) and HEADER_NAME.fullmatch(header) is not None
    return scheme in (None, "github", "stripe", "slack", "standard-webhooks")


def verify_signature(
    scheme: SignatureScheme,
    secrets: Sequence[str],
    headers: Mapping[str, str],
    body: bytes,
    now: float,
    tolerance_s: float = 300.0,
    *,
    method: str = "POST",
    url: str = "",
) -> None:
    """Raise `SignatureInvalid` unless the request is signed with one of the secrets.

    If the scheme has a timestamp, it must be within the scheme's tolerance of `now` (Unix seconds), or within
    `tolerance_s` if the scheme sets none. `headers` comes from `header_map`. `url` is the public URL with the query
    string as it was sent. A scheme that signs a form can also raise `TooManyFormFields`.
    """
    hash_name, url_hint = "sha256", ""
    at: float | None
    if described := _description(scheme):
        signatures = _described_signatures(described, headers)
        timestamp, at = _described_timestamp(described, headers)
        texts = _described_texts(described, method, url, headers, body, timestamp)
        hash_name, tolerance_s = described.hash_name, described.tolerance_s or tolerance_s
        if "url" in described.text:
            url_hint = "; the URL is signed too, so the sender must call the node's public URL"
    elif isinstance(scheme, str):
        signatures, prefix, at = _SCHEMES[scheme](headers)
        texts = [[prefix.encode(), body]]
    else:
        _check_header(scheme["header"].lower(), secrets, headers, body)
        return
    keys = [_key(secret, _secret_encoding(scheme, described)) for secret in secrets]
    if not _any_equal([_digest(key, text, hash_name) for key in keys for text in texts], signatures):
        raise SignatureInvalid(
            "the signature does not match: the sender uses a different secret, or the body was changed in "
            f"transit, for example by a proxy{url_hint}"
        )
    if at is not None and abs(now - at) > tolerance_s:
        age = format_duration(round(abs(now - at)) * 10**9)
        when = f"{age} ago" if now > at else f"{age} in the future"
        allowed = format_duration(round(tolerance_s * 10**9))
        raise SignatureInvalid(
            f"the request was signed {when}, but the tolerance is {allowed}: it was delayed or replayed, or a "
            "clock is wrong"
        )


def matches_secret(secrets: Iterable[str], sent: str) -> bool:
    """Return whether a string is one of the secrets, using constant-time comparison."""
    return _any_equal([_key(secret) for secret in secrets], [sent.encode()])


def _any_equal(ours: Iterable[bytes], theirs: Sequence[bytes]) -> bool:
    return any(hmac.compare_digest(one, other) for one in ours for other in theirs)


def _digest(key: bytes, text: Iterable[bytes], hash_name: str) -> bytes:
    mac = hmac.new(key, digestmod=hash_name)
    for part in text:
        mac.update(part)
    return mac.digest()


def _secret_encoding(scheme: SignatureScheme, described: HmacScheme | None) -> str:
    return described.secret_encoding if described else "whsec" if scheme == "standard-webhooks" else ""


def _key(secret: str, encoding: str = "") -> bytes:
    """Convert a secret to an HMAC key, or raise `SignatureInvalid`."""
    key = secret.strip("\r\n").encode()  # a secret from a file may end with a newline
    try:
        if encoding == "hex":
            key = unhexlify(key)
        elif encoding:
            key = key.removeprefix(b"whsec_")
            key = a2b_base64(key + b"=" * (-len(key) % 4), strict_mode=True)  # Senders may omit the padding.
    except ValueError:
        expected = (
            "the Standard Webhooks format (whsec_ followed by Base64)"
            if encoding == "whsec"
            else f"{encoding}; store the secret as the sender shows it, or change `secret_encoding`"
        )
        raise SignatureInvalid(f"a secret of the webhook is not in {expected}") from None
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
    **{scheme.header: name for name, scheme in _DESCRIBED_PRESETS.items()},
}


# --- described schemes --------------------------------------------------------------------------------------


def _description(scheme: SignatureScheme) -> HmacScheme | None:
    if isinstance(scheme, str):
        return _DESCRIBED_PRESETS.get(scheme)
    return parse_hmac_scheme(scheme) if scheme.keys() - {"header"} else None


def _described_signatures(scheme: HmacScheme, headers: Mapping[str, str]) -> list[bytes]:
    signatures = _digests_in(
        _header(headers, scheme.header), scheme.hash_name, scheme.encoding, scheme.prefix
    )
    if not signatures:
        after = f" after {scheme.prefix!r}" if scheme.prefix else ""
        raise SignatureInvalid(
            f"the header {scheme.header} contains no {scheme.hash_name} signature in "
            f"{scheme.encoding or 'hex or Base64'}{after}; check the sender's hash function, encoding and prefix"
        )
    return signatures


def _digests_in(value: str, hash_name: str, encoding: str = "", prefix: str = "") -> list[bytes]:
    """Return the digests in a header value. Without an `encoding`, the length of each tells hex from Base64."""
    size, found = hashlib.new(hash_name).digest_size, []
    if prefix:
        texts = _header_fields(value, prefix)
    else:
        texts = [_SIGNATURE_PREFIX.sub("", item.strip()) for item in value.split(",")]
    for text in texts:
        is_hex = encoding == "hex" if encoding else len(text) == 2 * size
        with contextlib.suppress(ValueError):
            found.append(unhexlify(text) if is_hex else _from_base64(text))
    return [digest for digest in found if len(digest) == size]


def _from_base64(text: str) -> bytes:
    """Decode Base64 in the standard or the URL-safe alphabet, with or without padding."""
    return a2b_base64(text.replace("-", "+").replace("_", "/"), padded=False)


def _header_fields(value: str, prefix: str) -> list[str]:
    """Return the values that follow a prefix, in a header whose fields are separated by `,`, `;` or spaces."""
    return re.findall(rf"(?<![^,;\s]){re.escape(prefix)}([^,;\s]*)", value)


def _described_timestamp(scheme: HmacScheme, headers: Mapping[str, str]) -> tuple[str, float | None]:
    """Return the request's timestamp as it was sent and in Unix seconds, if the scheme has one."""
    if "timestamp" not in scheme.text:
        return "", None
    text = _header(headers, scheme.timestamp_header, beside=scheme.header)
    if scheme.timestamp_prefix:
        text = ", ".join(_header_fields(text, scheme.timestamp_prefix))
    # No leading zeros: with `{body}{timestamp}`, they could have been cut from the end of the body.
    if re.fullmatch("[1-9][0-9]{0,13}", text):
        return text, int(text) / (1000 if len(text) > 11 else 1)
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        after = f" after {scheme.timestamp_prefix!r}" if scheme.timestamp_prefix else ""
        raise SignatureInvalid(
            f"the header {scheme.timestamp_header} must contain one timestamp{after}, in Unix seconds, Unix "
            "milliseconds or ISO 8601"
        ) from None
    return text, time.replace(tzinfo=time.tzinfo or UTC).timestamp()


def _described_texts(
    scheme: HmacScheme, method: str, url: str, headers: Mapping[str, str], body: bytes, timestamp: str
) -> list[list[bytes]]:
    """Return the parts of each text that the sender may have signed."""
    values = {"body": body, "method": method.encode(), "timestamp": timestamp.encode()}
    if "body" not in scheme.text:
        values["form"] = _signed_form(scheme, url, headers, body)
    for part in scheme.text:
        if isinstance(part, str) and part.startswith("header:"):
            values[part] = _header(headers, part.removeprefix("header:"), beside=scheme.header).encode()
    urls = [url]
    if "url" in scheme.text and (match := _URL.fullmatch(url)):  # Twilio signs with or without the port.
        host, port, rest = match.groups()
        urls.append(host + ("" if port else ":443" if host.startswith("https:") else ":80") + rest)
    variants = [{**values, "url": each.encode("utf-8", "surrogateescape")} for each in urls]
    return [[each[part] if isinstance(part, str) else part for part in scheme.text] for each in variants]


def _signed_form(scheme: HmacScheme, url: str, headers: Mapping[str, str], body: bytes) -> bytes:
    """Return the value of `{form}`. Raises `SignatureInvalid` unless that or the URL covers the body."""
    query = url.partition("?")[2] if "url" in scheme.text else ""
    pairs = urlencoded_pairs(query.encode("utf-8", "surrogateescape"))
    if hashes := [value for name, value in pairs if name == b"bodySHA256"]:
        if not hmac.compare_digest(b",".join(hashes), hashlib.sha256(body).hexdigest().encode()):
            raise SignatureInvalid("the body does not match bodySHA256 in the URL: it was changed in transit")
        return b""
    if body and not ("form" in scheme.text and is_urlencoded_form(body, headers.get("content-type", ""))):
        raise SignatureInvalid(
            "the signature does not cover the body; the sender must sign the body, the fields of a URL-encoded "
            "form, or a URL that contains bodySHA256"
        )
    return b"".join(name + value for name, value in sorted(set(urlencoded_pairs(body))))


# --- headers ------------------------------------------------------------------------------------------------


def _check_header(name: str, secrets: Sequence[str], headers: Mapping[str, str], body: bytes) -> None:
    sent = _header(headers, name)
    if name == "authorization" and sent[:7].lower() == "bearer ":
        sent = sent[7:]
    if matches_secret(secrets, sent):
        return
    for hash_name in HASHES:
        if signatures := _digests_in(sent, hash_name):
            digests = [_digest(_key(secret), [body], hash_name) for secret in secrets]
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
