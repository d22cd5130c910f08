"""Creates and verifies signed links: URLs that send one signal to one execution without a login. No I/O.

    https://flows.example.org/v1/links/00019b…/paid/8c41…

The last segment authorizes the request. It is an HMAC, which cannot be made without a key. Only nodes know the
cluster's key. A runner gets a key derived from it for the execution whose steps it runs.

    https://flows.example.org/v1/links/00019b…/boss/kq9hbm5A….8c41…

The optional part before the dot holds claims that the HMAC also covers: the recipient of the link, and which of a
step's approval requests it is for.
"""

from __future__ import annotations

import base64
import hmac
from typing import Final
from urllib.parse import quote

import msgspec
from msgspec import Struct

PATH: Final = "/v1/links"
KEY_BYTES: Final = 32
_TOKEN_BYTES: Final = 16


class LinkClaims(Struct, frozen=True, omit_defaults=True):
    """The signed data of a link, besides its name. Links stay in emails for months, so never rename a field."""

    to: str = ""
    """The recipient of the link."""
    path: tuple[int, ...] | None = None
    """The loop path of the approval request, if the link's name is an approval step id. None for a signal name."""
    round: tuple[str, tuple[int, ...]] | None = None
    """The step id and loop path that receive the signal, if it belongs to a plain approval in a loop."""
    is_from_call: bool = False
    """Whether the path is that of the function's call that created the link, and not that of the approval."""
    iteration: tuple[int, ...] = ()
    """The loop path that created a signal's link. Identical requests to two iterations' links are not duplicates."""

    @property
    def subject(self) -> str:
        """The identity of the link's user, as shown in results, the history and the audit log."""
        return f"link ({self.to})" if self.to else "link"


NO_CLAIMS: Final = LinkClaims()
_decode_claims: Final = msgspec.msgpack.Decoder(LinkClaims).decode


class LinkSigner(Struct, frozen=True, array_like=True):
    """Creates the signed links of one execution. Anyone who has this object can create all of them."""

    base: str  # the node's public URL, such as `https://flows.example.org`
    execution_id: str
    key: bytes

    def url(self, name: str, bound: LinkClaims = NO_CLAIMS) -> str:
        """Return the signed link for `name`. Raises UnicodeEncodeError for a lone surrogate."""
        encoded_claims = (
            b"" if bound == NO_CLAIMS else base64.urlsafe_b64encode(msgspec.msgpack.encode(bound))
        )
        token = _token(self.key, name, encoded_claims.decode().rstrip("="))
        return f"{self.base}{PATH}/{self.execution_id}/{quote(name, safe=':@')}/{token}"


def link_signer_for(key: bytes, base: str, execution_id: str) -> LinkSigner:
    """Return the link signer of an execution, given the cluster's `key`."""
    return LinkSigner(base, execution_id, _derive_execution_key(key, execution_id))


def verify_link_token(key: bytes, execution_id: str, name: str, token: str) -> LinkClaims | None:
    """Return the claims of a token, or None if it was not signed for this execution and name.

    `key` is the cluster's key. The comparison takes constant time.
    """
    encoded_claims = token.rpartition(".")[0]
    expected = _token(_derive_execution_key(key, execution_id), name, encoded_claims)
    if not hmac.compare_digest(expected.encode("utf-8", "replace"), token.encode("utf-8", "replace")):
        return None
    return _decode_claims(base64.urlsafe_b64decode(encoded_claims)) if encoded_claims else NO_CLAIMS


def _derive_execution_key(key: bytes, execution_id: str) -> bytes:
    return hmac.digest(key, b"execution " + execution_id.encode("utf-8", "replace"), "sha256")


def _token(key: bytes, name: str, encoded_claims: str) -> str:
    """Sign a token. It ends in hex digits, because programs that detect URLs drop trailing punctuation."""
    signed = name.encode("utf-8", "replace")
    if encoded_claims:
        # 0xFF is not valid UTF-8, so no name can end like this
        signed += b"\xff" + encoded_claims.encode("utf-8", "replace")
    signature = hmac.digest(key, signed, "sha256")[:_TOKEN_BYTES].hex()
    return f"{encoded_claims}.{signature}" if encoded_claims else signature
