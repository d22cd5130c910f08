"""The authentication and TLS settings of a node's HTTP API, and their validation."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from node.authorization.permissions import ROLES
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.system.addresses import is_loopback


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessSettings:
    """Authentication and TLS settings. By default, everyone must log in, and non-loopback addresses use TLS."""

    open: bool = False
    """Disables authentication, so anyone who reaches the API has full access. Allowed only on a loopback address."""
    insecure: bool = False
    """Serves plain HTTP even on a non-loopback address, for use behind a proxy that terminates TLS."""
    tls: bool = False
    """Enables TLS on a loopback address too. Other addresses use TLS by default."""
    tls_cert: Path | None = None
    """File with the API's certificate and chain, used instead of a certificate from the cluster's CA."""
    tls_key: Path | None = None
    """File with the unencrypted private key for `tls_cert`."""
    hsts: bool = False
    """Sends `Strict-Transport-Security`, so browsers use only HTTPS for the host and its subdomains for a year."""
    client_ca: Path | None = None
    """CA whose client certificates are accepted as logins. CN is the name, O the tenant and OU the role."""
    oidc_issuer: str | None = None
    """HTTPS URL of the OIDC issuer for SSO, as it appears in the tokens' `iss` claim."""
    oidc_audience: str | None = None
    """Audience that OIDC tokens must have in their `aud` claim."""
    oidc_claim: str = "groups"
    """Token claim whose values are matched against `oidc_grants`."""
    oidc_grants: tuple[str, ...] = ()
    """Mappings from claim values to roles, as VALUE=ROLE or VALUE=ROLE@TENANT."""
    oidc_client_id: str | None = None
    """The cluster's client ID at the issuer. Users log in through this client, and tokens issued for it are
    accepted."""
    oidc_client_secret_file: Path | None = None
    """File with the OIDC client secret, if the issuer assigned one. The file is read on each use."""

    def check(self, host: str) -> None:
        """Raise `ValueError` if the settings conflict with each other or with the address that the API binds."""
        loopback = is_loopback(host)
        if self.open and not loopback:
            raise ValueError(
                f"an API without authentication must listen on a loopback address, not on {host}"
            )
        if self.open and (self.client_ca or self.oidc_issuer):
            raise ValueError("an open API has no authentication; remove the client CA and the OIDC issuer")
        if (self.tls_cert is None) != (self.tls_key is None):
            raise ValueError("a TLS certificate and its key must be given together")
        if self.insecure and (self.tls or self.tls_cert):
            raise ValueError("choose either plain HTTP or TLS, not both")
        if self.client_ca is not None and not self.uses_tls(host):
            raise ValueError("client certificates need TLS on the API")
        if self.oidc_issuer is None:
            if self.oidc_audience or self.oidc_grants or self.oidc_client_id or self.oidc_client_secret_file:
                raise ValueError("an OIDC audience, grant or client requires an OIDC issuer")
            return
        if self.oidc_client_secret_file and not self.oidc_client_id:
            raise ValueError("an OIDC client secret requires a client id")
        if not self.oidc_audiences:
            raise ValueError(
                "an OIDC issuer requires an audience or a client id, so that tokens for other services are "
                "rejected"
            )
        if not self.oidc_grants:
            raise ValueError(
                "an OIDC issuer requires at least one grant, such as platform-team=admin; otherwise nobody "
                "can log in"
            )
        for grant in self.oidc_grants:
            parse_grant(grant)

    @property
    def oidc_audiences(self) -> tuple[str, ...]:
        """The audiences that are accepted in the issuer's tokens."""
        return tuple(each for each in (self.oidc_audience, self.oidc_client_id) if each)

    def uses_tls(self, host: str) -> bool:
        """Return whether an API that listens on `host` uses TLS."""
        return not self.insecure and (self.tls or self.tls_cert is not None or not is_loopback(host))


def parse_grant(text: str) -> tuple[str, str, str]:
    """Parse `VALUE=ROLE@TENANT` into the claim value, role and tenant, or raise `ValueError`.

    Without `@TENANT`, the role applies to all tenants.
    """
    value, _, grant = text.rpartition("=")
    role, _, tenant = grant.partition("@")
    if not value or role not in ROLES:
        raise ValueError(
            f"{text!r} must be VALUE=ROLE or VALUE=ROLE@TENANT, where ROLE is one of {', '.join(ROLES)}"
        )
    return value, role, tenant or ALL_TENANTS
