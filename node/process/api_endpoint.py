"""The addresses of a node's API: for users, for local commands, and for other machines."""

from __future__ import annotations

import logging
from typing import Final

from node.api.auth.local_access import LocalCredential
from node.api.tls import ApiTls
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager
from node.process.settings import NodeSettings
from node.system.addresses import format_address, is_wildcard

log = logging.getLogger(__name__)

_DEFAULT: Final = "127.0.0.1:7410"
"""The address at which commands look for a node by default."""


class ApiEndpoint:
    """The location of the API, known once the server calls `on_bound`. `tls` is None for plain HTTP."""

    def __init__(self, settings: NodeSettings, identity_manager: IdentityManager) -> None:
        """Set up TLS if it is enabled. Raises `ApiTlsInvalid`."""
        self._settings = settings
        uses_tls = settings.access.uses_tls(settings.api.host)
        self.tls = ApiTls(settings.access, lambda: identity_manager.identity) if uses_tls else None
        self.credential = LocalCredential()
        self.address = ("", 0)
        identity_manager.add_listener(self._identity_changed)

    def on_bound(self, host: str, port: int) -> None:
        """Record the address, and publish the local credential so that it works from the first request."""
        self.address = host, port
        self.credential.publish(
            self._settings.data_dir,
            url=self._url(self._local_address()),
            host=host,
            port=port,
            ca=self.trusted_certificate(),
            public_url=next(iter(self._settings.api.public_urls), ""),
        )

    @property
    def url(self) -> str:
        """The URL with the host and port that the server is bound to."""
        return self._url(format_address(*self.address))

    def node_option(self) -> str:
        """Return the `--node` value for commands on this machine, or "" if they need none."""
        here = self._local_address()
        return "" if here == _DEFAULT else here

    def external_address(self, cluster_address: str) -> str:
        """Return the `host:port` for other machines, using the cluster host in place of a wildcard."""
        host, port = self.address
        return format_address(
            cluster_address.rpartition(":")[0].strip("[]") if is_wildcard(host) else host, port
        )

    def public_url(self, cluster_address: str) -> str:
        """Return the base of the URLs that the node hands out."""
        public = next(iter(self._settings.api.public_urls), "")
        return public.rstrip("/") or self._url(self.external_address(cluster_address))

    def trusted_certificate(self) -> str:
        """Return the certificate (PEM) for clients to trust, or "" if they get their trust elsewhere."""
        return "" if self.tls is None else self.tls.trusted

    def log_console_url(self) -> None:
        """Log the URL of the web console at startup."""
        where = self.node_option()
        log.info(
            "the web console is available",
            extra={
                "event": "node.console",
                "url": next(iter(self._settings.api.public_urls), "") or self._url(self._local_address()),
                "open_with": self._settings.command.subcommand(
                    "console", *(("--node", where) if where else ())
                ),
            },
        )

    def _url(self, where: str) -> str:
        return f"{'http' if self.tls is None else 'https'}://{where}"

    def _local_address(self) -> str:
        host, port = self.address
        return format_address("127.0.0.1" if is_wildcard(host) else host, port)

    def _identity_changed(self, before: NodeIdentity, now: NodeIdentity) -> None:
        """Republish the local credential if the CA changed, because local commands verify the API with it."""
        if (before.ca_cert, before.also_trusted) == (now.ca_cert, now.also_trusted):
            return
        try:
            self.on_bound(*self.address)
        except OSError as error:
            log.warning(
                "the local credential still refers to the previous CA, so this user's commands need THAIYYAL_CA",
                extra={"event": "api.local_credential_unwritten", "reason": str(error)},
            )
