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


class Bound(Struct, frozen=True, omit_defaults=True):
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


UNBOUND: Final = Bound()
_read_bound: Final = msgspec.msgpack.Decoder(Bound).decode


class SignalLinks(Struct, frozen=True, array_like=True):
    """Those of one execution. Whoever has it can make all of them."""

    base: str  # how the node is called from outside, `https://flows.example.org`
    execution_id: str
    key: bytes

    def address(self, name: str, bound: Bound = UNBOUND) -> str:
        """Raises UnicodeEncodeError for half a character."""
        said = b"" if bound == UNBOUND else base64.urlsafe_b64encode(msgspec.msgpack.encode(bound))
        token = _token(self.key, name, said.decode().rstrip("="))
        return f"{self.base}{PATH}/{self.execution_id}/{quote(name, safe=':@')}/{token}"


def links_of(key: bytes, base: str, execution_id: str) -> SignalLinks:
    """`key`: the cluster's."""
    return SignalLinks(base, execution_id, _key_of(key, execution_id))


def vouched_for(key: bytes, execution_id: str, name: str, token: str) -> Bound | None:
    """What a token holds that was made with the cluster's key, for this name; None for any other. Takes as long
    whatever is wrong."""
    said = token.rpartition(".")[0]
    wanted = _token(_key_of(key, execution_id), name, said)
    if not hmac.compare_digest(wanted.encode("utf-8", "replace"), token.encode("utf-8", "replace")):
        return None
    return _read_bound(base64.urlsafe_b64decode(said + "==")) if said else UNBOUND


def _key_of(key: bytes, execution_id: str) -> bytes:
    return hmac.digest(key, b"execution " + execution_id.encode("utf-8", "replace"), "sha256")


def _token(key: bytes, name: str, said: str) -> str:
    """It ends in hexadecimal: programs that find addresses in texts leave out signs at their ends."""
    signed = name.encode("utf-8", "replace")
    if said:
        signed += b"\xff" + said.encode(
            "utf-8", "replace"
        )  # no text has this byte, so no name ends like this
    proof = hmac.digest(key, signed, "sha256")[:_TOKEN_BYTES].hex()
    return f"{said}.{proof}" if said else proof
