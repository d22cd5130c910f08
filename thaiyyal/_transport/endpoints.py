"""Resolves a node's address to its URL, authentication headers and TLS trust."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import quote, urlsplit

from thaiyyal._tls import client_context, system_context
from thaiyyal._transport.credentials import find_local_access
from thaiyyal._transport.failover import failover_addresses_max, is_safe_failover
from thaiyyal._transport.login_store import StoredLogin, find_login

_SUGGESTED_MAX: Final = 8 * failover_addresses_max  # enough for all regions
_LOCAL_CREDENTIAL: Final = "Bearer tnl1-"


class Endpoint(NamedTuple):
    """The URL, request headers and TLS trust for calling one node."""

    url: str
    headers: dict[str, str]
    trusted: ssl.SSLContext | bool
    login: StoredLogin | None = None
    """The SSO login that supplied the token in the headers, if any."""

    @property
    def may_have_residency(self) -> bool:
        """Whether the requests may be for a tenant other than `default`, whose data can be limited to a region."""
        if tenant := self.headers.get("X-Thaiyyal-Tenant"):
            return tenant != "default"
        return not self.headers.get("Authorization", _LOCAL_CREDENTIAL).startswith(_LOCAL_CREDENTIAL)

    @property
    def ssl(self) -> ssl.SSLContext | bool:
        """The `ssl` argument for aiohttp. The system's certificates are loaded for the first HTTPS request."""
        return (
            system_context()
            if self.trusted is True and urlsplit(self.url).scheme == "https"
            else self.trusted
        )


class CaUnreadable(OSError):
    """Raised if the CA file cannot be read or contains no certificate."""


class ConsistencyUnknown(ValueError):
    """Raised for an unknown consistency level."""


def _ssl_context_for(ca: str | os.PathLike[str]) -> ssl.SSLContext:
    try:
        return client_context(cafile=ca)
    except ssl.SSLError:
        raise CaUnreadable(f"the CA file {ca} (THAIYYAL_CA) contains no certificate") from None
    except OSError as error:
        raise CaUnreadable(f"cannot read the CA file {ca} (THAIYYAL_CA): {error.strerror}") from None


class EndpointResolver:
    """Resolves and caches a client's endpoints. A restarted node has a new local credential to look up."""

    def __init__(
        self,
        token: str | None,
        tenant: str | None,
        ca: str | os.PathLike[str] | None,
        why: str | None = None,
        consistency: str | None = None,
        *,
        masked: bool = False,
    ) -> None:
        """Create a resolver, or raise `CaUnreadable`.

        The defaults come from `THAIYYAL_API_TOKEN`, `THAIYYAL_TENANT` and `THAIYYAL_CA`. Without a token, the user's
        saved login for the node is used, or else the node's local credential.
        """
        environment = os.environ
        self._token = token or environment.get("THAIYYAL_API_TOKEN") or None
        self._tenant = tenant or environment.get("THAIYYAL_TENANT") or None
        ca = ca or environment.get("THAIYYAL_CA") or None
        self._ssl: ssl.SSLContext | bool = True if ca is None else _ssl_context_for(ca)
        self._reason = {"X-Thaiyyal-Reason": quote(why, safe="")} if why else {}
        self._masks = {"X-Thaiyyal-Masks": "all"} if masked else {}
        consistency = consistency or environment.get("THAIYYAL_CONSISTENCY") or None
        if consistency not in (None, "strong"):
            raise ConsistencyUnknown(
                f"consistency (THAIYYAL_CONSISTENCY) must be 'strong' or unset, not {consistency[:50]!r}"
            )
        self._consistency = {"X-Thaiyyal-Consistency": consistency} if consistency else {}
        self._cache: dict[str, Endpoint] = {}
        self._suggested_by: dict[str, str] = {}

    def follow(self, own: str, named: Sequence[str]) -> list[str]:
        """Register and return the safe failover addresses among those that the node at `own` suggested.

        They use the same token or login, and the same TLS trust, as `own`. A local credential is valid on only one
        node, so in that case each address needs its own.
        """
        endpoint = self.to(own)
        is_local = "Authorization" in endpoint.headers and self._token is None and endpoint.login is None
        found = [
            address
            for address in named
            if is_safe_failover(endpoint.url, address)
            and (not is_local or find_local_access(address) is not None)
        ]
        for address in found:
            self._cache.pop(address, None)
            self._suggested_by.pop(address, None)
            self._suggested_by[address] = own
        while len(self._suggested_by) > _SUGGESTED_MAX:
            self._cache.pop(oldest := next(iter(self._suggested_by)), None)
            del self._suggested_by[oldest]
        return found

    def own_of(self, address: str) -> str:
        """Return the configured address that suggested this one, or the address itself if it is configured."""
        return self._suggested_by.get(address, address)

    def to(self, address: str) -> Endpoint:
        """Return the endpoint for an address, from the cache if possible."""
        endpoint = self._cache.get(address)
        if endpoint is None:
            endpoint = self._cache[address] = self._resolve(address)
        return endpoint

    def again(self, address: str) -> Endpoint:
        """Resolve an endpoint again, because another program may have renewed the login."""
        endpoint = self._cache[address] = self._resolve(address)
        return endpoint

    def newer(self, address: str, than: Endpoint) -> Endpoint | None:
        """Return an endpoint with newer credentials than `than` after a 401, or None.

        The comparison uses the failed request's endpoint, because another request may have refreshed the cache.
        """
        endpoint = self.again(address)
        return None if endpoint.headers == than.headers else endpoint

    def forget(self, address: str) -> None:
        """Drop a cached endpoint after a failed call. A node that was starting may have a credential by now."""
        self._cache.pop(address, None)

    def _resolve(self, address: str) -> Endpoint:
        if address not in self._suggested_by:
            return self._resolve_configured(address)
        endpoint = self._resolve_configured(self._suggested_by[address])
        if self._token is not None or endpoint.login is not None or "Authorization" not in endpoint.headers:
            return endpoint._replace(url=address)
        headers = {name: value for name, value in endpoint.headers.items() if name != "Authorization"}
        local = find_local_access(address)
        if local is not None:
            headers["Authorization"] = f"Bearer {local.token}"
        return Endpoint(address, headers, endpoint.trusted)

    def _resolve_configured(self, address: str) -> Endpoint:
        # a URL with a path is a proxy, not a node
        local = None if urlsplit(address).path else find_local_access(address)
        headers = {} if self._tenant is None else {"X-Thaiyyal-Tenant": self._tenant}
        headers |= self._reason | self._masks | self._consistency
        login = None if self._token else find_login(address)
        if login is not None and login.is_over and local is not None:
            login = None
        found = login or local
        token = self._token or (found.token if found is not None else None)
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        if local is None:
            return Endpoint(address, headers, self._ssl, login)
        trusted = client_context(cadata=local.ca) if local.ca else self._ssl
        return Endpoint(local.url, headers, trusted, login)
