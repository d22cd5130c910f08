"""Addresses by which somebody without a login sends one signal to one execution. Pure.

    https://flows.example.org/v1/links/00019b…/paid/8c41…

The last part is the right to do so: an HMAC that nobody makes without a key. The cluster has one that only nodes know;
a runner gets the one that follows from it for the execution whose steps it runs.

    https://flows.example.org/v1/links/00019b…/boss/kq9hbm5A….8c41…

Before a point it says what else the HMAC vouches for: whom it was sent to, and which question of a step it is for.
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
    """What an address holds beside its name. It stands in mails for months: no field is renamed."""

    to: str = ""
    """Whom it was sent to."""
    path: tuple[int, ...] | None = None
    """The name is the id of an approval, and this the loop path of its question. None: the name is a signal's."""
    round: tuple[str, tuple[int, ...]] | None = None
    """The step id and loop path that receive the signal, if it belongs to a plain approval in a loop."""

    @property
    def subject(self) -> str:
        """Who uses the address, for results, the history and the audit log."""
        return f"link ({self.to})" if self.to else "link"


NO_CLAIMS: Final = LinkClaims()
_decode_claims: Final = msgspec.msgpack.Decoder(LinkClaims).decode


class LinkSigner(Struct, frozen=True, array_like=True):
    """Those of one execution. Whoever has it can make all of them."""

    base: str  # how the node is called from outside, `https://flows.example.org`
    execution_id: str
    key: bytes

    def url(self, name: str, bound: LinkClaims = NO_CLAIMS) -> str:
        """Raises UnicodeEncodeError for half a character."""
        encoded_claims = (
            b"" if bound == NO_CLAIMS else base64.urlsafe_b64encode(msgspec.msgpack.encode(bound))
        )
        token = _token(self.key, name, encoded_claims.decode().rstrip("="))
        return f"{self.base}{PATH}/{self.execution_id}/{quote(name, safe=':@')}/{token}"


def link_signer_for(key: bytes, base: str, execution_id: str) -> LinkSigner:
    """`key`: the cluster's."""
    return LinkSigner(base, execution_id, _derive_execution_key(key, execution_id))


def verify_link_token(key: bytes, execution_id: str, name: str, token: str) -> LinkClaims | None:
    """What a token holds that was made with the cluster's key, for this name; None for any other. Takes as long
    whatever is wrong."""
    encoded_claims = token.rpartition(".")[0]
    expected = _token(_derive_execution_key(key, execution_id), name, encoded_claims)
    if not hmac.compare_digest(expected.encode("utf-8", "replace"), token.encode("utf-8", "replace")):
        return None
    return _decode_claims(base64.urlsafe_b64decode(encoded_claims + "==")) if encoded_claims else NO_CLAIMS


def _derive_execution_key(key: bytes, execution_id: str) -> bytes:
    return hmac.digest(key, b"execution " + execution_id.encode("utf-8", "replace"), "sha256")


def _token(key: bytes, name: str, encoded_claims: str) -> str:
    """It ends in hexadecimal: programs that find addresses in texts leave out signs at their ends."""
    signed = name.encode("utf-8", "replace")
    if encoded_claims:
        signed += b"\xff" + encoded_claims.encode(
            "utf-8", "replace"
        )  # no text has this byte, so no name ends like this
    signature = hmac.digest(key, signed, "sha256")[:_TOKEN_BYTES].hex()
    return f"{encoded_claims}.{signature}" if encoded_claims else signature
