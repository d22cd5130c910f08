"""TLS on the API's port: the node's own certificate, of the cluster's CA, or one from files.

One context for ever, whose handshakes are handed to the newest one: a renewed certificate counts for the next client.
TLS 1.3 only. Clients are asked for a certificate where an authority for them is configured; without one they log in by
a token.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from node.api.auth.authentication import TENANT_NAME, AuthenticatedIdentity, Unauthenticated, printable
from node.api.auth.settings import AccessSettings
from node.authorization.permissions import ROLES
from node.errors import ThaiyyalError
from node.identity.identity import NodeIdentity
from node.identity.tls_contexts import load_chain

log = logging.getLogger(__name__)


class ApiTlsInvalid(ThaiyyalError):
    """The files for TLS on the API cannot be used."""

    code = "api_tls_invalid"
    definite = True


class ApiTls:
    """Of one node. `context` is given to the server."""

    def __init__(self, settings: AccessSettings, identity: Callable[[], NodeIdentity]) -> None:
        """Raises ApiTlsInvalid."""
        self._settings = settings
        self._identity = identity
        self._loaded_version: object = None
        self._newest = self.context = self._create_context()
        self._loaded_version = self._certificate_version()
        self.context.sni_callback = self._select_context

    @property
    def trusted(self) -> str:
        """The certificate (PEM) that clients can trust; "" when theirs come from elsewhere."""
        if self._settings.tls_cert is not None:
            return ""
        identity = self._identity()
        return b"".join((identity.ca_cert, *identity.also_trusted)).decode("ascii")

    def _certificate_version(self) -> object:
        """Something else as soon as there is another certificate."""
        files = [path for path in (self._settings.tls_cert, self._settings.tls_key) if path is not None]
        return [path.stat().st_mtime_ns for path in files] if files else self._identity().node_cert

    def _create_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        _load_files(context, self._settings)
        if self._settings.tls_cert is None:
            identity = self._identity()
            try:
                load_chain(context, identity.node_cert + identity.chain + identity.node_key)
            except (OSError, ValueError) as error:  # SSLError is an OSError
                raise ApiTlsInvalid(
                    f"the API cannot speak TLS with the node's certificate: {error}"
                ) from error
        return context

    def reload(self) -> None:
        """Read the files again, that of the client CA too, and say in the log whether they can be used."""
        if self._renew():
            names = [str(path) for path in _files(self._settings)]
            log.info(
                "the certificate files of the API were read again",
                extra={"event": "api.certificate_reloaded", "files": names},
            )

    def _renew(self) -> bool:
        """The newest context from here on; False, with a line in the log, when the one before has to go on."""
        try:
            source = self._certificate_version()
            self._newest = self._create_context()
        except (ApiTlsInvalid, OSError) as error:  # half written, perhaps: the next client tries again
            log.warning(
                "the new certificate of the API cannot be used; the one before goes on",
                extra={"event": "api.certificate_unusable", "reason": str(error)},
            )
            return False
        self._loaded_version = source
        return True

    def _select_context(self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Called by OpenSSL for each incoming handshake, with or without a server's name in it."""
        try:
            changed = self._certificate_version() != self._loaded_version
        except OSError:
            changed = True
        if changed:
            self._renew()
        connection.context = self._newest


def check_files(settings: AccessSettings) -> None:
    """Can the operator's files be used? Raises ApiTlsInvalid."""
    _load_files(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), settings)


def _load_files(context: ssl.SSLContext, settings: AccessSettings) -> None:
    try:
        if settings.tls_cert is not None:
            context.load_cert_chain(settings.tls_cert, settings.tls_key, password=_no_password)
        if settings.client_ca is not None:
            context.load_verify_locations(settings.client_ca)
            context.verify_mode = ssl.CERT_OPTIONAL
    except (OSError, ValueError) as error:
        names = " and ".join(dict.fromkeys(map(str, _files(settings))))
        reason = "no certificate or no key in PEM form is there" if "PEM lib" in str(error) else str(error)
        raise ApiTlsInvalid(f"the API cannot speak TLS with {names}: {reason}") from error


def _files(settings: AccessSettings) -> list[Path]:
    return [path for path in (settings.tls_cert, settings.tls_key, settings.client_ca) if path is not None]


def _no_password() -> str:
    raise ValueError("the key is encrypted; nodes read keys without a password")


_FIELDS: Final = {"commonName": "CN", "organizationName": "O", "organizationalUnitName": "OU"}


def identity_of_certificate(certificate: Mapping[str, Any]) -> AuthenticatedIdentity:
    """Who a verified client certificate is for: CN the name, O the tenant (`*`: all), OU the role."""
    found = {
        _FIELDS[key]: value
        for part in certificate.get("subject", ())
        for key, value in part
        if key in _FIELDS
    }
    name, tenant, role = found.get("CN", ""), found.get("O", ""), found.get("OU", "")
    if not name or role not in ROLES or not (tenant == "*" or TENANT_NAME.fullmatch(tenant)):
        raise Unauthenticated(
            "the client certificate does not say who this is: its subject needs CN=name, O=tenant (or *), and OU=role"
        )
    issued_at = certificate.get("notBefore")
    login_at = float(ssl.cert_time_to_seconds(issued_at)) if issued_at else 0.0
    return AuthenticatedIdentity(f"cert:{printable(name)}", "certificate", {tenant: role}, login_at=login_at)
