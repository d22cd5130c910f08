"""The ways to nodes: how each is called, what lets one in there, and whom to trust with TLS."""

from __future__ import annotations

import os
import ssl
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from thaiyyal.credentials import local_access
from thaiyyal.kept_logins import Login, login_for


class Way(NamedTuple):
    """How to call one node: its URL as it speaks, the headers that let one in, and whom to trust with TLS."""

    url: str
    headers: dict[str, str]
    ssl: ssl.SSLContext | bool
    login: Login | None = None
    """Whose token is in the headers, where it is that of a login."""


class CaUnreadable(OSError):
    """The file that names the CA to trust is missing, or holds no certificate."""


def _trusting(ca: str | os.PathLike[str]) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=ca)
    except ssl.SSLError:
        raise CaUnreadable(f"{ca}, the CA certificate to trust (THAIYYAL_CA), holds no certificate") from None
    except OSError as error:
        raise CaUnreadable(
            f"{ca}, the CA certificate to trust (THAIYYAL_CA), cannot be read: {error.strerror}"
        ) from None


class Ways:
    """The ways to the nodes of one client. A node makes a new local credential at each start, so they are renewed."""

    def __init__(
        self, token: str | None, tenant: str | None, ca: str | os.PathLike[str] | None, why: str | None = None
    ) -> None:
        """Without them: the environment's THAIYYAL_API_TOKEN, THAIYYAL_TENANT, THAIYYAL_CA. Raises CaUnreadable.

        Without any token: the login that this user has for the node, else what the node has written for its own user.
        """
        environment = os.environ
        self._token = token or environment.get("THAIYYAL_API_TOKEN") or None
        self._tenant = tenant or environment.get("THAIYYAL_TENANT") or None
        ca = ca or environment.get("THAIYYAL_CA") or None
        self._ssl: ssl.SSLContext | bool = True if ca is None else _trusting(ca)
        self._reason = {"X-Thaiyyal-Reason": quote(why, safe="")} if why else {}
        self._known: dict[str, Way] = {}

    def to(self, address: str) -> Way:
        """The way to a node by its address."""
        way = self._known.get(address)
        if way is None:
            way = self._known[address] = self._look(address)
        return way

    def again(self, address: str) -> Way:
        """The way as it is now: other programs renew logins, too."""
        way = self._known[address] = self._look(address)
        return way

    def newer(self, address: str, than: Way) -> Way | None:
        """After a 401: another way than that request took, if there is one by now. Others may have found it before."""
        way = self.again(address)
        return None if way.headers == than.headers else way

    def forget(self, address: str) -> None:
        """After a call without an answer: a node that was starting then has written by now how to call it."""
        self._known.pop(address, None)

    def _look(self, address: str) -> Way:
        local = (
            None if urlsplit(address).path else local_access(address)
        )  # below a path is a proxy, and no node
        headers = {} if self._tenant is None else {"X-Thaiyyal-Tenant": self._tenant}
        headers |= self._reason
        login = None if self._token else login_for(address)
        if login is not None and login.is_over and local is not None:
            login = None
        found = login or local
        token = self._token or (found.token if found is not None else None)
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        if local is None:
            return Way(address, headers, self._ssl, login)
        trusted = ssl.create_default_context(cadata=local.ca) if local.ca else self._ssl
        return Way(local.url, headers, trusted, login)
