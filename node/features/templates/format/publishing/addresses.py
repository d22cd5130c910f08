"""Detects internal network addresses and personal email addresses, without DNS lookups."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final
from urllib.parse import unquote

MAIL: Final = re.compile(r"(?<![\w.+%-])([\w.+%-]{1,64}+)@((?:[\w-]{1,63}+\.){1,9}[^\W\d_]{2,24})(?![\w-])")
HOST_FIELDS: Final = re.compile(
    r"(?i:(?:.*[_-])?(?:hosts?|hostname))|[a-z]+Host(?:[Nn]ame)?|bootstrap[_.]servers"
)

_NETWORKS: Final = {
    ip_network(network): what
    for what, networks in {
        "a private address": "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 fc00::/7 fec0::/10",
        "a loopback address": "127.0.0.0/8 0.0.0.0/32 ::/127",
        "a link-local address": "169.254.0.0/16 fe80::/10",
    }.items()
    for network in networks.split()
}
_WITH_IPV4: Final = (ip_network("::ffff:0:0/96"), ip_network("64:ff9b::/96"), ip_network("::/96"))
_INTERNAL_SUFFIXES: Final = r"local|localhost|localdomain|internal|intranet|intra|corp|lan|home\.arpa"
_INTERNAL_HOST_SUFFIX: Final = re.compile(rf"\.(?:{_INTERNAL_SUFFIXES}|home|private|svc|consul)$")
_NAME: Final = re.compile(
    rf"(?<![\w.-])((?:[a-z0-9-]{{1,63}}+\.){{1,9}}(?:{_INTERNAL_SUFFIXES}))(?![\w(-]|\.\w)", re.I
)
_VARIABLE_REFERENCE: Final = re.compile(
    r"(?:inputs?|item|node|context|variables|schedule|secrets|msg|self)\."
)
_LOCALHOST: Final = re.compile(r"(?<![\w./-])localhost(?=:\d)|(?<=@)localhost\b|^localhost$", re.I)
_URL: Final = re.compile(
    r"(?<![a-z0-9+])([a-z][a-z0-9+]{1,20}):[/\\]{2}(?:[^\s/?#\"'<>]{0,500}@)?(\[[^\]\s]{2,70}\]|[\w.-]{1,255}+)(?![{$<*])",
    re.I,
)
_HOSTLESS_SCHEMES: Final = frozenset({"s3", "s3a", "gs", "az", "file", "spiffe", "vault", "secret", "app"})
_ASSIGNED: Final = re.compile(r"\b(?:host|hostname|server)=([a-z][\w.-]{0,255}+)(?=[;\s]|$)", re.I)
_HOST: Final = re.compile(r"(\[[^\]]+\]|[\w.-]+)(?::\d+)?")
_IPV4: Final = re.compile(
    r"(?<![\w.])(?:(?:0x[0-9a-f]{1,2}|\d{1,4})\.){3}(?:0x[0-9a-f]{1,2}|\d{1,4})(?!\w|\.\d)", re.I
)
_IPV6: Final = re.compile(
    r"(?<![\w:.)'\"\]])(?<!\w\[)[0-9a-f]{0,4}:[0-9a-f:]{2,40}+(?:(?:\.\d{1,3}){3})?(?!\w)", re.I
)
_QUOTED_IPV6: Final = re.compile(r"(?<=['\"])[0-9a-f]{1,4}:[0-9a-f:]{2,40}+(?!\w)", re.I)
_EXAMPLE_DOMAIN: Final = re.compile(r"(?:^|\.)(?:example\.(?:com|net|org)|example|test|invalid)$", re.I)
_IMPERSONAL_MAILBOX: Final = re.compile(r"git|no[-_.]?reply|do[-_.]?not[-_.]?reply", re.I)
_IMAGE_SUFFIX: Final = re.compile(r"\dx\.(?:png|jpe?g|gif|webp|svg)", re.I)
_URL_CREDENTIALS: Final = re.compile(r"://[^\s/?#\"'<>]{0,500}@")


def decoded_variants(text: str) -> list[str]:
    """Return the text and, if different, its percent-decoded and normalized form as a URL parser sees it."""
    plain = unquote(text) if "%" in text else text
    if not plain.isascii():
        plain = unicodedata.normalize("NFKC", plain).replace("\u3002", ".")
    return [text] if plain == text else [text, plain]


def internal_addresses(text: str, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield (host as written, description) for each internal address. `name` is the text's field name."""
    hosts = [found[2] for found in _URL.finditer(text) if found[1].lower() not in _HOSTLESS_SCHEMES]
    hosts += _ASSIGNED.findall(text) + _LOCALHOST.findall(text) + _IPV4.findall(text)
    hosts += [each for each in _NAME.findall(text) if not _VARIABLE_REFERENCE.match(each)]
    hosts += _IPV6.findall(text) + _QUOTED_IPV6.findall(text)
    if HOST_FIELDS.fullmatch(name):
        hosts += [found[1] for each in text.split(",") if (found := _HOST.fullmatch(each.strip()))]
    for host in dict.fromkeys(hosts):
        if what := describe_internal_host(host):
            yield host, what


def describe_internal_host(host: str) -> str:
    """Return the kind of internal address that `host` is, or "" if it is public or not a host."""
    host = host.lower().strip("[]").partition("%")[0].rstrip(".")
    address = _ipv6(host) if ":" in host else _ipv4(host)
    if address is not None:
        return next((what for network, what in _NETWORKS.items() if address in network), "")
    if not host or ":" in host or _EXAMPLE_DOMAIN.search(host):
        return ""
    if "." not in host:
        return "a host without a domain"
    return "an internal host name" if _INTERNAL_HOST_SUFFIX.search(host) else ""


def mail_addresses(text: str) -> Iterator[str]:
    """Yield the email addresses in the text, except no-reply addresses and example domains (RFC 2606)."""
    for found in MAIL.finditer(_URL_CREDENTIALS.sub("://", text)) if "@" in text else ():
        if not (
            is_example_domain(found[2])
            or _IMPERSONAL_MAILBOX.fullmatch(found[1])
            or _IMAGE_SUFFIX.fullmatch(found[2])
        ):
            yield found[0]


def is_example_domain(host: str) -> bool:
    """Return whether the host is under a domain that is reserved for examples and tests."""
    return _EXAMPLE_DOMAIN.search(host) is not None


def _ipv4(host: str) -> IPv4Address | None:
    """Parse an IPv4 address as `inet_aton` does.

    It has one to four decimal, octal or hexadecimal numbers. The last number fills the remaining bytes.
    """
    parts = host.split(".")
    if len(parts) > 4 or not all(re.fullmatch("0x[0-9a-f]+|[0-9]+", each) for each in parts):
        return None
    *first, last = (
        int(each, 16 if "x" in each else 8 if re.fullmatch("0[0-7]+", each) else 10) for each in parts
    )
    if any(each > 255 for each in first) or last >= 256 ** (4 - len(first)):
        return None
    return IPv4Address(sum(each << (24 - 8 * at) for at, each in enumerate(first)) + last)


def _ipv6(host: str) -> IPv4Address | IPv6Address | None:
    """Parse an IPv6 address. If it embeds an IPv4 address, return that instead."""
    try:
        address = IPv6Address(host)
    except ValueError:
        return None
    if int(address) > 1 and any(address in each for each in _WITH_IPV4):
        return ip_address(address.packed[-4:])
    return address.sixtofour or address
