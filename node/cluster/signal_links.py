"""Addresses for signals, as the runners of this node are to make them."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from typing import Final

from node.cluster.vault_manager import KeyMissing, VaultManager
from node.values.signed_links import LinkSigner, link_signer_for

_MENTIONED: Final = re.compile(rb"\blink\b")


class SignalLinkSource:
    """Of one node."""

    def __init__(self, vault: VaultManager, base: Callable[[], str]) -> None:
        """`base`: how the API of this node is called from outside."""
        self._vault = vault
        self._base = base

    async def ready_for(self, definition: bytes) -> None:
        """Before steps of this definition run: if they may make addresses, see that there is a key. Raises Unavailable.
        One that cannot be opened here is an error of the step that needs it."""
        if _MENTIONED.search(definition) is not None:
            with contextlib.suppress(KeyMissing):
                await self._vault.ready_link_key()

    def convert(self, execution_id: str) -> LinkSigner:
        """Raises KeyMissing."""
        key = self._vault.link_key()
        if key is None:
            raise KeyMissing("the cluster has no key for such addresses yet; try again in a moment")
        return link_signer_for(key, self._base(), execution_id)
