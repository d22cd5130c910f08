"""Has the pinned key signed this index? Pure."""

from __future__ import annotations

from typing import Final

from node.identity.sshsig import Unusable, fingerprint, read_key, read_signatures
from workflow.source import SourceInvalid, decode_text
from workflow.templates.editions import SEAL_AGAIN
from workflow.templates.index import (
    INDEX,
    NAMESPACE,
    SIGNATURE,
    CatalogueRefused,
    line_ends_changed,
    with_other_line_ends,
)

signatures_max: Final = 16
"""In one file: a keeper who changes the key signs with both for a while."""


def check_signed(index: bytes, signature: bytes | None, key: str) -> None:
    """`key`: as its `.pub` file has it. Raises CatalogueRefused."""
    if signature is None:
        raise CatalogueRefused(f"it is not signed, there is no {SIGNATURE}: {SEAL_AGAIN}, with --sign")
    try:
        signatures = read_signatures(decode_text(signature))[:signatures_max]
    except (Unusable, SourceInvalid) as error:
        raise CatalogueRefused(f"{SIGNATURE} cannot be used: {error}") from None
    pinned = read_key(key)[0].blob
    own = [each for each in signatures if each.key.blob == pinned]
    if not own:
        raise CatalogueRefused(
            f"it is signed by another key, {fingerprint(signatures[0].key.blob)}, than the one that was given, "
            f"{fingerprint(pinned)}; if its keeper has told you of a new key, add the catalogue anew with that"
        )
    meant = [each for each in own if each.namespace == NAMESPACE.encode()]
    if not meant:
        raise CatalogueRefused(
            f"its signature is for something else: sign with `ssh-keygen -Y sign -n {NAMESPACE}`"
        )
    if any(each.fits(index) for each in meant):
        return
    if any(meant[0].fits(other) for other in with_other_line_ends(index)):
        raise line_ends_changed(INDEX)
    raise CatalogueRefused(
        f"{INDEX} does not match its signature: it was changed after signing; {SEAL_AGAIN}"
    )
