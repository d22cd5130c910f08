"""The fields `tls` and `ca` of a connection."""

from __future__ import annotations

import re
import ssl
from typing import Final, Literal

from thaiyyal import ConnectionFailed

Tls = Literal["verify", "unverified", "off"]

SAID: Final = {"verify": "TLS verified", "unverified": "TLS not verified", "off": "no TLS"}
"""The description of each TLS mode in the result of a connection test."""


def context(tls: Tls, ca: str | None) -> ssl.SSLContext | None:
    """Return the TLS context, or None for `off`. Raises ConnectionFailed.

    The context trusts only `ca` if that is given, and the system's certificate authorities otherwise.
    """
    if tls == "off":
        return None
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if tls == "unverified":
        made.check_hostname, made.verify_mode = False, ssl.CERT_NONE
    elif not ca:
        made.load_default_certs()
    else:
        try:
            made.load_verify_locations(cadata=authorities(ca))
        except (ssl.SSLError, TypeError, ValueError) as error:
            text = "ca is not a certificate: give the text of a PEM file, starting with -----BEGIN CERTIFICATE-----"
            raise ConnectionFailed(text, field="ca", retryable=False) from error
    return made


def authorities(ca: str) -> str:
    """Return the certificates in `ca` as PEM that OpenSSL accepts.

    Editors add byte order marks, bundles contain non-ASCII comments, and forms remove line breaks.
    """
    lines = []
    for begin, body, end in re.findall(
        r"(-----BEGIN [A-Z0-9 ]*CERTIFICATE-----)([^-]*)(-----END [A-Z0-9 ]+-----)", ca
    ):
        lines += [begin, *re.findall(".{1,64}", "".join(body.split())), end]
    return "".join(f"{line}\n" for line in lines)


def not_trusted(host: str, reason: object) -> ConnectionFailed:
    """Return the error for a server certificate that failed verification."""
    return ConnectionFailed(
        f"the certificate of {host} is not trusted ({reason}): set ca to the certificate of its CA, "
        "and set host to a name that the certificate covers",
        field="ca",
        retryable=False,
    )


def not_offered(host: str) -> ConnectionFailed:
    """Return the error for a server that does not support TLS."""
    text = f'{host} offers no TLS: turn it on there, or set tls to "off" if you trust the network'
    return ConnectionFailed(text, field="tls", retryable=False)
