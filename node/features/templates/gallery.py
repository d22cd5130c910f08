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

from node.coordinator.state.levels import TEMPLATES_LEVEL
from node.errors import Conflict, NotFound
from node.features.templates.background import Keeping
from node.features.templates.questions import ListCatalogues, Listed
from node.features.templates.render import signer_of
from node.features.templates.state import BUILT_IN
from node.features.templates.stored import Head, chunks_in
from workflow.templates.packed import Entry
from workflow.templates.template import Template, TemplateInvalid, read_template

if TYPE_CHECKING:
    from node.api.server import Call

ANY: Final = "-"
"""In the place of a catalogue: the one that has a template of this name."""
_NEAR_AMONG_MAX: Final = 500  # names that one with a typo is compared with


@dataclass(frozen=True, slots=True)
class Opened:
    """A catalogue. `listed` None: the built-in one."""

    name: str
    listed: Listed | None
    head: Head

    @property
    def signer(self) -> dict[str, str] | None:
        """See `signer_of`."""
        return signer_of(self.listed)


@dataclass(frozen=True, slots=True)
class Found:
    """A template, and the catalogue that has it. `files`: by their paths within its folder."""

    files: dict[str, bytes]
    entry: Entry
    of: Opened

    def template(self) -> Template:
        """For a thread or a process: it may be big. Raises NotFound."""
        try:
            return read_template(self.entry.name, self.files)
        except TemplateInvalid as error:  # another release has taken it
            raise NotFound(f"this version cannot read {self.catalogue}/{self.entry.name}: {error}") from None

    @property
    def catalogue(self) -> str:
        """Its name."""
        return self.of.name

    @property
    def signer(self) -> dict[str, str] | None:
        """See `signer_of`."""
        return self.of.signer


async def template_for(call: Call, catalogue: str, name: str) -> Found:
    """`catalogue` may be ANY. Raises NotFound, and Conflict where several have the name."""
    among = await catalogues_for(call, "" if catalogue == ANY else catalogue)
    having = [(each, entry) for each in among if (entry := each.head.entry(name))]
    if not having:
        raise _no_template(among, name)
    if len(having) > 1:
        names = ", ".join(f"{each.name}/{name}" for each, _ in having)
        raise Conflict(f"several catalogues have {name}; say which: {names}")
    [(opened, entry)] = having
    heads = call.node.part(Keeping).heads
    if opened.listed is None:
        piece = (await heads.built_in())[1][entry.piece]
    else:
        piece = await heads.read(opened.head.pieces[entry.piece], opened.listed.owner)
    return Found(await asyncio.to_thread(entry.files_in, piece), entry, opened)


async def newest_of(call: Call, catalogue: str, name: str) -> Entry | None:
    """Its `version`, `hash` and `withdrawn`, from memory. None: the caller has no such catalogue or template."""
    try:
        opened = await catalogue_for(call, catalogue)
    except NotFound:
        return None
    return opened.head.entry(name)


async def read_package_file(call: Call, catalogue: str, file: str) -> AsyncGenerator[bytes, None]:
    """Its chunks. Raises NotFound."""
    opened = await catalogue_for(call, catalogue)
    found = next((each for each in opened.head.packages if each.file == file), None)
    if found is None or opened.listed is None:
        raise NotFound(f"the catalogue {opened.name} has no file packages/{file[:200]}")
    return chunks_in(call.node.payloads, found.payload, opened.listed.owner)


async def catalogue_for(call: Call, name: str) -> Opened:
    """Raises NotFound."""
    if not name:
        raise no_catalogue(name)
    return (await catalogues_for(call, name))[0]


async def catalogues_for(call: Call, only: str = "") -> list[Opened]:
    """The built-in one last. Raises NotFound for `only`."""
    heads = call.node.part(Keeping).heads
    found = [
        Opened(each.name, each, await heads.head(each.row.taken.head, each.owner))
        for each in (await listed_for(call) if only != BUILT_IN else ())
        if only in ("", each.name)
    ]
    if only in ("", BUILT_IN):
        found.append(Opened(BUILT_IN, None, (await heads.built_in())[0]))
    if not found:
        raise no_catalogue(only)
    return found


async def listed_for(call: Call) -> list[Listed]:
    """Without the built-in one."""
    return await call.ask(ListCatalogues(call.caller.tenant)) if call.node.level() >= TEMPLATES_LEVEL else []


def no_catalogue(name: str) -> NotFound:
    """The same for another tenant's."""
    return NotFound(
        f"there is no catalogue {name[:100]!r}; `thaiyyal-node catalogues list` shows those there are"
    )


def _no_template(among: list[Opened], name: str) -> NotFound:
    for each in among:
        if why := each.head.contents.left_out.get(name):
            return NotFound(f"{name} is left out of the catalogue {each.name}: {why}")
    names = [entry.name for each in reversed(among) for entry in each.head.contents.entries[:_NEAR_AMONG_MAX]]
    near = difflib.get_close_matches(name[:64], names[:_NEAR_AMONG_MAX], n=1)
    hint = f"did you mean {near[0]}?" if near else "`thaiyyal-node templates search` shows those there are"
    return NotFound(f"there is no template {name[:100]!r}; {hint}")
