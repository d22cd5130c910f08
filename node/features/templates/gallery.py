"""Looks up the templates that a caller can see: built-in, cluster-wide, and those of their tenant.

    found = await template_for(call, "team", "orders-to-sheet")

The lookups raise `Unavailable` if the leader or a payload is unreachable. The built-in catalogue needs neither.
"""

from __future__ import annotations

import asyncio
import difflib
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.errors import Conflict, NotFound
from node.features.templates.background import TemplateService
from node.features.templates.format.packed import CatalogueEntry
from node.features.templates.format.template import Template, TemplateInvalid, read_stored_template
from node.features.templates.queries import CatalogueListing, ListCatalogues
from node.features.templates.render import Signer, signer_of
from node.features.templates.state import BUILT_IN
from node.features.templates.storage import CatalogueManifest, read_stored_file

if TYPE_CHECKING:
    from node.api.call import Call

ANY: Final = "-"
"""The catalogue name that stands for whichever catalogue has the template."""
_SUGGESTION_CANDIDATES_MAX: Final = 500  # names compared with a misspelled one


@dataclass(frozen=True, slots=True)
class LoadedCatalogue:
    """A catalogue with its manifest in memory. `listed` is None for the built-in catalogue."""

    name: str
    listed: CatalogueListing | None
    manifest: CatalogueManifest

    @property
    def signer(self) -> Signer | None:
        """The fingerprint and comment of the catalogue's key, or None if it is unsigned."""
        return signer_of(self.listed)


@dataclass(frozen=True, slots=True)
class GalleryTemplate:
    """A template and its catalogue. `files` is keyed by path in the template folder."""

    files: dict[str, bytes]
    entry: CatalogueEntry
    loaded_catalogue: LoadedCatalogue

    def template(self) -> Template:
        """Parse the template. It may be large, so call this in a thread or subprocess. Raises `NotFound`."""
        try:
            return read_stored_template(self.entry.name, self.files)
        except TemplateInvalid as error:  # a different release accepted it
            raise NotFound(f"this version cannot read {self.catalogue}/{self.entry.name}: {error}") from None

    @property
    def catalogue(self) -> str:
        """The name of the template's catalogue."""
        return self.loaded_catalogue.name

    @property
    def signer(self) -> Signer | None:
        """The fingerprint and comment of the catalogue's key, or None if it is unsigned."""
        return self.loaded_catalogue.signer


async def template_for(call: Call, catalogue: str, name: str) -> GalleryTemplate:
    """Load a template. `catalogue` may be `ANY`.

    Raises `NotFound`, or `Conflict` if several catalogues have a template with this name.
    """
    catalogues = await catalogues_for(call, "" if catalogue == ANY else catalogue)
    matches = [(each, entry) for each in catalogues if (entry := each.manifest.entry(name))]
    if not matches:
        raise _template_not_found(catalogues, name)
    if len(matches) > 1:
        names = ", ".join(f"{each.name}/{name}" for each, _ in matches)
        raise Conflict(f"several catalogues contain {name}; specify one of: {names}")
    [(loaded, entry)] = matches
    manifests = call.node.service(TemplateService).manifests
    if loaded.listed is None:
        chunk = (await manifests.built_in())[1][entry.piece]
    else:
        chunk = await manifests.read(loaded.manifest.pieces[entry.piece], loaded.listed.owner)
    return GalleryTemplate(await asyncio.to_thread(entry.files_in, chunk), entry, loaded)


async def current_entry(call: Call, catalogue: str, name: str) -> CatalogueEntry | None:
    """Return the template's cached entry, or None if the caller has no such catalogue or template."""
    try:
        loaded = await catalogue_for(call, catalogue)
    except NotFound:
        return None
    return loaded.manifest.entry(name)


async def read_package_file(call: Call, catalogue: str, file: str) -> AsyncGenerator[bytes]:
    """Return the chunks of a file under the catalogue's `packages/`. Raises `NotFound`."""
    loaded = await catalogue_for(call, catalogue)
    found = next((each for each in loaded.manifest.packages if each.file == file), None)
    if found is None or loaded.listed is None:
        raise NotFound(f"the catalogue {loaded.name} has no file packages/{file[:200]}")
    return read_stored_file(call.node.payloads, found.payload, loaded.listed.owner)


async def catalogue_for(call: Call, name: str) -> LoadedCatalogue:
    """Load the named catalogue. Raises `NotFound`."""
    if not name:
        raise catalogue_not_found(name)
    return (await catalogues_for(call, name))[0]


async def catalogues_for(call: Call, only: str = "") -> list[LoadedCatalogue]:
    """Load the caller's catalogues, the built-in one last. Raises `NotFound` if `only` names an unknown one."""
    manifests = call.node.service(TemplateService).manifests
    found = [
        LoadedCatalogue(each.name, each, await manifests.manifest(each.row.taken.head, each.owner))
        for each in (await list_added_catalogues(call) if only != BUILT_IN else ())
        if only in ("", each.name)
    ]
    if only in ("", BUILT_IN):
        found.append(LoadedCatalogue(BUILT_IN, None, (await manifests.built_in())[0]))
    if not found:
        raise catalogue_not_found(only)
    return found


async def list_added_catalogues(call: Call) -> list[CatalogueListing]:
    """Return the catalogues of the cluster and of the caller's tenant, without the built-in one."""
    return await call.call_leader(ListCatalogues(call.caller.tenant))


def catalogue_not_found(name: str) -> NotFound:
    """Return the error for an unknown catalogue. Another tenant's catalogue gives the same error."""
    return NotFound(
        f"there is no catalogue {name[:100]!r}; `thaiyyal-node templates catalogues list` lists the "
        "available catalogues"
    )


def _template_not_found(catalogues: list[LoadedCatalogue], name: str) -> NotFound:
    for each in catalogues:
        if why := each.manifest.contents.left_out.get(name):
            return NotFound(f"{name} was excluded from the catalogue {each.name}: {why}")
    names = [
        entry.name
        for each in reversed(catalogues)
        for entry in each.manifest.contents.entries[:_SUGGESTION_CANDIDATES_MAX]
    ]
    similar = difflib.get_close_matches(name[:64], names[:_SUGGESTION_CANDIDATES_MAX], n=1)
    hint = (
        f"did you mean {similar[0]}?"
        if similar
        else "`thaiyyal-node templates list` lists the available templates"
    )
    return NotFound(f"there is no template {name[:100]!r}; {hint}")
