"""`client.catalogues`: manages template catalogues.

For example:

    await client.catalogues.add("team", "https://git.example.com/flows.git", key=Path("team.pub").read_text())
    for catalogue in await client.catalogues.list():
        print(catalogue.name, catalogue.number, catalogue.problem)
"""

from __future__ import annotations

import asyncio
import io
import zipfile
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._generated.templates_catalogues import Catalogue as Catalogue
from thaiyyal._generated.templates_catalogues import CatalogueRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal.api.access.signing import public_key_text
from thaiyyal.files import File

_RESPONSE_TIMEOUT_S: Final = 900.0  # a node fetches and validates a catalogue before it responds
_PART_BYTES: Final = 32 * 1024 * 1024

Files = Mapping[str, bytes]
"""The files of a folder, keyed by relative path, such as `catalogue.json` or `orders/workflow.json`."""


class CatalogueCalls(CatalogueRequests):
    """The methods of `client.catalogues`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def add(
        self,
        name: str,
        source: str,
        *,
        key: str | bytes | None = None,
        files: Files | None = None,
        ref: str | None = None,
        connection: str | None = None,
        cluster: bool = False,
        every_s: int | None = None,
    ) -> Catalogue:
        """Add a catalogue from a Git or HTTP URL, or from the `files` of a folder.

        `source` is the URL, or a display name for the folder. `key` is the content of the signer's `.pub` file, and is
        optional only for a folder. A private key raises `ValueError` and is not sent. A rejected catalogue fails with
        `catalogue_refused`, which gives the reason.
        """
        body: dict[str, Any] = {"name": name, "source": source, "ref": ref, "connection": connection}
        body |= {"key": None if key is None else public_key_text(key), "cluster": cluster, "every_s": every_s}
        body = {name: value for name, value in body.items() if value is not None} | await self._upload_files(
            files
        )
        return decode(
            Catalogue,
            await self._connection.call(
                "POST", "/v1/catalogues", body=body, answer_s=_RESPONSE_TIMEOUT_S, repeatable=False
            ),
        )

    async def refresh(self, name: str, *, files: Files | None = None) -> Catalogue:
        """Reload a catalogue. For a folder catalogue, pass its `files`.

        If this fails with `catalogue_refused`, the catalogue is unchanged.
        """
        path, body = f"{_path(name)}/refresh", await self._upload_files(files)
        return decode(
            Catalogue, await self._connection.call("POST", path, body=body, answer_s=_RESPONSE_TIMEOUT_S)
        )

    async def _upload_files(self, files: Files | None) -> dict[str, Any]:
        if files is None:
            return {}
        archive, parts = await asyncio.to_thread(_zip_files, files), []
        for at in range(0, len(archive), _PART_BYTES):
            part = File(archive[at : at + _PART_BYTES], "application/octet-stream")
            stored = await self._connection.call(
                "POST", "/v1/catalogue-parts", body=part, answer_s=_RESPONSE_TIMEOUT_S
            )
            parts.append(stored["payload"])
        return {"folder": parts}


def _zip_files(files: Files) -> bytes:
    """Build a ZIP archive without timestamps, so that the same files produce the same request.

    A request must be identical when it is resent after its change request is approved.
    """
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for path in sorted(files):
            archive.writestr(zipfile.ZipInfo(path), files[path], zipfile.ZIP_DEFLATED)
    return content.getvalue()


def _path(name: str) -> str:
    return f"/v1/catalogues/{quote(name, safe='')}"
