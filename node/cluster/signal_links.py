"""Provides this node's runners with what they need to create signed links for signals."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from typing import Final

from node.cluster.vault_manager import KeyMissing, VaultManager
from node.values.signed_links import LinkSigner, link_signer_for

_MENTIONED: Final = re.compile(rb"\blink\b")


class SignalLinkSource:
    """Supplies the signing key and base URL for the signed links of one node."""

    def __init__(self, vault: VaultManager, base: Callable[[], str]) -> None:
        """Create the source. `base` returns the public URL of this node's API."""
        self._vault = vault
        self._base = base

    async def ready_for(self, definition: bytes) -> None:
        """Ensure that a signing key exists if the definition may create signed links. Raises `Unavailable`.

        If this node cannot decrypt the key, only the step that needs it fails.
        """
        if _MENTIONED.search(definition) is not None:
            with contextlib.suppress(KeyMissing):
                await self._vault.ready_link_key()

    def convert(self, execution_id: str) -> LinkSigner:
        """Return the link parameters for an execution. Raises `KeyMissing`."""
        key = self._vault.link_key()
        if key is None:
            raise KeyMissing("the cluster has no key for signed links yet; try again in a moment")
        return link_signer_for(key, self._base(), execution_id)
