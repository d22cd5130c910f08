"""The templates that a caller sees: the built-in ones, those of the cluster's catalogues and of their tenant's.

    found = await template_for(call, "team", "orders-to-sheet")

Every function raises Unavailable where the leader or a payload is out of reach; the built-in catalogue needs neither.
"""

from __future__ import annotations

import asyncio
import difflib
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.coordinator.state.feature_levels import TEMPLATES_LEVEL
from node.errors import Conflict, NotFound
from node.features.templates.background import TemplateService
from node.features.templates.format.packed import CatalogueEntry
from node.features.templates.format.template import Template, TemplateInvalid, read_template
from node.features.templates.queries import CatalogueListing, ListCatalogues
from node.features.templates.render import signer_of
from node.features.templates.state import BUILT_IN
from node.features.templates.storage import CatalogueManifest, read_stored_file

if TYPE_CHECKING:
    from node.api.server import Call

ANY: Final = "-"
"""In the place of a catalogue: the one that has a template of this name."""
_SUGGESTION_CANDIDATES_MAX: Final = 500  # names that one with a typo is compared with


@dataclass(frozen=True, slots=True)
class LoadedCatalogue:
    """A catalogue. `listed` None: the built-in one."""

    name: str
    listed: CatalogueListing | None
    manifest: CatalogueManifest

    @property
    def signer(self) -> dict[str, str] | None:
        """See `signer_of`."""
        return signer_of(self.listed)


@dataclass(frozen=True, slots=True)
class GalleryTemplate:
    """A template, and the catalogue that has it. `files`: by their paths within its folder."""

    files: dict[str, bytes]
    entry: CatalogueEntry
    loaded_catalogue: LoadedCatalogue

    def template(self) -> Template:
        """For a thread or a process: it may be big. Raises NotFound."""
        try:
            return read_template(self.entry.name, self.files)
        except TemplateInvalid as error:  # another release has taken it
            raise NotFound(f"this version cannot read {self.catalogue}/{self.entry.name}: {error}") from None

    @property
    def catalogue(self) -> str:
        """Its name."""
        return self.loaded_catalogue.name

    @property
    def signer(self) -> dict[str, str] | None:
        """See `signer_of`."""
        return self.loaded_catalogue.signer


async def template_for(call: Call, catalogue: str, name: str) -> GalleryTemplate:
    """`catalogue` may be ANY. Raises NotFound, and Conflict where several have the name."""
    catalogues = await catalogues_for(call, "" if catalogue == ANY else catalogue)
    matches = [(each, entry) for each in catalogues if (entry := each.manifest.entry(name))]
    if not matches:
        raise _template_not_found(catalogues, name)
    if len(matches) > 1:
        names = ", ".join(f"{each.name}/{name}" for each, _ in matches)
        raise Conflict(f"several catalogues have {name}; say which: {names}")
    [(loaded, entry)] = matches
    manifests = call.node.service(TemplateService).manifests
    if loaded.listed is None:
        chunk = (await manifests.built_in())[1][entry.piece]
    else:
        chunk = await manifests.read(loaded.manifest.pieces[entry.piece], loaded.listed.owner)
    return GalleryTemplate(await asyncio.to_thread(entry.files_in, chunk), entry, loaded)


async def current_entry(call: Call, catalogue: str, name: str) -> CatalogueEntry | None:
    """Its `version`, `hash` and `withdrawn`, from memory. None: the caller has no such catalogue or template."""
    try:
        loaded = await catalogue_for(call, catalogue)
    except NotFound:
        return None
    return loaded.manifest.entry(name)


async def read_package_file(call: Call, catalogue: str, file: str) -> AsyncGenerator[bytes, None]:
    """Its chunks. Raises NotFound."""
    loaded = await catalogue_for(call, catalogue)
    found = next((each for each in loaded.manifest.packages if each.file == file), None)
    if found is None or loaded.listed is None:
        raise NotFound(f"the catalogue {loaded.name} has no file packages/{file[:200]}")
    return read_stored_file(call.node.payloads, found.payload, loaded.listed.owner)


async def catalogue_for(call: Call, name: str) -> LoadedCatalogue:
    """Raises NotFound."""
    if not name:
        raise catalogue_not_found(name)
    return (await catalogues_for(call, name))[0]


async def catalogues_for(call: Call, only: str = "") -> list[LoadedCatalogue]:
    """The built-in one last. Raises NotFound for `only`."""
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
    """Without the built-in one."""
    return (
        await call.call_leader(ListCatalogues(call.caller.tenant))
        if call.node.level() >= TEMPLATES_LEVEL
        else []
    )


def catalogue_not_found(name: str) -> NotFound:
    """The same for another tenant's."""
    return NotFound(
        f"there is no catalogue {name[:100]!r}; `thaiyyal-node catalogues list` shows those there are"
    )


def _template_not_found(catalogues: list[LoadedCatalogue], name: str) -> NotFound:
    for each in catalogues:
        if why := each.manifest.contents.left_out.get(name):
            return NotFound(f"{name} is left out of the catalogue {each.name}: {why}")
    names = [
        entry.name
        for each in reversed(catalogues)
        for entry in each.manifest.contents.entries[:_SUGGESTION_CANDIDATES_MAX]
    ]
    similar = difflib.get_close_matches(name[:64], names[:_SUGGESTION_CANDIDATES_MAX], n=1)
    hint = (
        f"did you mean {similar[0]}?" if similar else "`thaiyyal-node templates search` shows those there are"
    )
    return NotFound(f"there is no template {name[:100]!r}; {hint}")
