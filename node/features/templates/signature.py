"""Verifies that a catalogue's index was signed with the pinned key. No I/O."""

from __future__ import annotations

from typing import Final

from node.features.templates.format.editions import REBUILD_INDEX_HINT
from node.features.templates.format.index import (
    INDEX,
    NAMESPACE,
    SIGNATURE,
    CatalogueRefused,
    line_ending_variants,
    line_endings_error,
)
from node.identity.sshsig import SshFormatError, fingerprint, read_key, read_signatures
from node.language.loading.source import SourceInvalid, decode_text

signatures_max: Final = 16
"""The limit on signatures in one file. During key rotation, a maintainer signs with both keys."""


def verify_index_signature(index: bytes, signature: bytes | None, key: str) -> None:
    """Raise `CatalogueRefused` unless `key`, given in `.pub` file format, signed the index."""
    if signature is None:
        raise CatalogueRefused(
            f"it is not signed ({SIGNATURE} is missing): {REBUILD_INDEX_HINT}, with --sign"
        )
    try:
        signatures = read_signatures(decode_text(signature))[:signatures_max]
    except (SshFormatError, SourceInvalid) as error:
        raise CatalogueRefused(f"{SIGNATURE} cannot be used: {error}") from None
    pinned = read_key(key)[0].blob
    own = [each for each in signatures if each.key.blob == pinned]
    if not own:
        raise CatalogueRefused(
            f"it is signed with the key {fingerprint(signatures[0].key.blob)}, not with the configured key "
            f"{fingerprint(pinned)}; if its maintainer has announced a new key, add the catalogue again "
            "with that key"
        )
    in_namespace = [each for each in own if each.namespace == NAMESPACE.encode()]
    if not in_namespace:
        raise CatalogueRefused(
            f"its signature is for another namespace: sign with `ssh-keygen -Y sign -n {NAMESPACE}`"
        )
    if any(each.is_valid_for(index) for each in in_namespace):
        return
    if any(in_namespace[0].is_valid_for(other) for other in line_ending_variants(index)):
        raise line_endings_error(INDEX)
    raise CatalogueRefused(
        f"{INDEX} does not match its signature: it was changed after signing; {REBUILD_INDEX_HINT}"
    )
