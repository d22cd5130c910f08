"""Where the API of one node is: for people, for this user's own commands, for other machines."""

from __future__ import annotations

import logging
from typing import Final

from node.api.auth.local_access import LocalCredential
from node.api.tls import ApiTls
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager
from node.process.settings import NodeSettings, is_wildcard

log = logging.getLogger(__name__)

_DEFAULT: Final = "127.0.0.1:7410"
"""Where commands look for a node."""


class ApiEndpoint:
    """Known from `bound` on, which the server calls. `tls` is None where the API speaks plain HTTP."""

    def __init__(self, settings: NodeSettings, identity_manager: IdentityManager) -> None:
        """Raises ApiTlsInvalid."""
        self._settings = settings
        uses_tls = settings.access.uses_tls(settings.api.host)
        self.tls = ApiTls(settings.access, lambda: identity_manager.identity) if uses_tls else None
        self.credential = LocalCredential()
        self.address = ("", 0)
        identity_manager.add_listener(self._identity_changed)

    def on_bound(self, host: str, port: int) -> None:
        """The commands of this user are let in from the first request on."""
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
        """As it was bound."""
        return self._url(host_and_port(*self.address))

    def node_option(self) -> str:
        """What commands on this machine need for --node; "" when they find this node without."""
        here = self._local_address()
        return "" if here == _DEFAULT else here

    def external_address(self, cluster_address: str) -> str:
        """Where clients of other machines find it: not at a wildcard."""
        host, port = self.address
        return host_and_port(
            cluster_address.rpartition(":")[0].strip("[]") if is_wildcard(host) else host, port
        )

    def public_url(self, cluster_address: str) -> str:
        """What stands in addresses that are handed out."""
        public = next(iter(self._settings.api.public_urls), "")
        return public.rstrip("/") or self._url(self.external_address(cluster_address))

    def trusted_certificate(self) -> str:
        """The certificate (PEM) that clients can trust; "" when theirs come from elsewhere."""
        return "" if self.tls is None else self.tls.trusted

    def log_console_url(self) -> None:
        """To whoever reads the first lines of the log."""
        where = self.node_option()
        log.info(
            "the web console is there",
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
        return host_and_port("127.0.0.1" if is_wildcard(host) else host, port)

    def _identity_changed(self, before: NodeIdentity, now: NodeIdentity) -> None:
        """The commands of this user trust the API by the CA that stands in their credential."""
        if (before.ca_cert, before.also_trusted) == (now.ca_cert, now.also_trusted):
            return
        try:
            self.on_bound(*self.address)
        except OSError as error:
            log.warning(
                "the credential of this user's own commands names the CA from before: they need THAIYYAL_CA",
                extra={"event": "api.local_credential_unwritten", "reason": str(error)},
            )


def host_and_port(host: str, port: int) -> str:
    """`host:port`, an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
