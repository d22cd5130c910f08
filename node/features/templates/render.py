"""The response types of catalogues and searches, and the schema of a template, whose card is stored as JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, Literal, TypedDict

from msgspec import Struct
from msgspec.structs import replace

from node.api.openapi.schema import (
    COUNT,
    TEXT,
    TEXT_OR_NULL,
    Json,
    object_of,
)
from node.api.openapi.type_schemas import SchemaBuilder
from node.features.templates.queries import CatalogueListing
from node.features.templates.state import BUILT_IN
from node.schema.json_fields import Count, Doc, NullIfEmpty, OmitIfNone, Ref, Timestamp, schema_name

if TYPE_CHECKING:
    from node.features.templates.storage import CatalogueManifest

_LEFT_OUT_SHOWN_MAX: Final = 100


class Signer(Struct, frozen=True):
    """The public key that signs a catalogue."""

    fingerprint: str
    comment: str


class InvalidTemplate(Struct, frozen=True):
    """A folder that is not a valid template."""

    name: str
    reason: str


class ListedPackage(Struct, frozen=True):
    """A wheel or lock file under `packages/`."""

    file: str
    sha256: str
    bytes: Count


@schema_name("Catalogue")
class CatalogueView(Struct, frozen=True, kw_only=True):
    """A catalogue. The defaults describe the built-in one."""

    name: str = BUILT_IN
    of: Literal["release", "cluster", "tenant"] = "release"
    kind: Literal["built-in", "folder", "git", "http"] = "built-in"
    source: str | None = None
    ref: NullIfEmpty[str] = ""
    connection: NullIfEmpty[str] = ""
    signer: Signer | None = None
    number: Annotated[NullIfEmpty[Count], Doc("The number of the edition in use.")] = 0
    commit: NullIfEmpty[str] = ""
    expires_at: NullIfEmpty[Timestamp] = 0
    expired: Annotated[
        bool, Doc("Whether the index has expired. The catalogue remains in use, but may be out of date.")
    ] = False
    templates: Count
    left_out: Annotated[Count, Doc("Number of folders that are not valid templates.")]
    bytes: Count | None = None
    every_s: Count | None = None
    added_at: Timestamp | None = None
    added_by: str | None = None
    taken_at: Timestamp | None = None
    checked_at: Timestamp | None = None
    problem: Annotated[
        NullIfEmpty[str], Doc("Why the last refresh from the source was rejected or failed.")
    ] = ""
    invalid: OmitIfNone[list[InvalidTemplate]] = None
    packages: OmitIfNone[list[ListedPackage]] = None


@schema_name("TemplateFacet")
class TemplateFacet(TypedDict):
    """The number of matching templates with one system, tag or catalogue."""

    name: str
    count: Count


class Facets(TypedDict):
    """The counts by which a search can be narrowed."""

    systems: list[TemplateFacet]
    tags: list[TemplateFacet]
    catalogues: list[TemplateFacet]


@schema_name("Templates")
class TemplateMatches(TypedDict):
    """One page of search results."""

    templates: list[Annotated[Json, Ref("Template")]]
    total: Count
    partial: Annotated[
        bool, Doc("True if no template matches all the words; the results then match some of them.")
    ]
    facets: Facets
    next_cursor: str | None


def added_view(listed: CatalogueListing, now: float) -> CatalogueView:
    """Describe a catalogue that a user added."""
    row, source, content = listed.row, listed.row.source, listed.row.taken
    expires_at = content.edition.expires_at
    return CatalogueView(
        name=listed.name,
        of="tenant" if listed.owner else "cluster",
        kind=source.kind,
        source=source.address,
        ref=source.ref,
        connection=source.connection,
        signer=signer_of(listed),
        number=content.edition.number,
        commit=content.commit,
        expires_at=expires_at,
        expired=0 < expires_at <= now,
        templates=content.templates,
        left_out=content.left_out,
        bytes=content.size,
        every_s=None if source.kind == "folder" else round(source.every_s),
        added_at=row.changed_at,
        added_by=row.added_by,
        taken_at=row.taken_at,
        checked_at=row.checked_at,
        problem=row.problem,
    )


def built_in_view(manifest: CatalogueManifest) -> CatalogueView:
    """Describe the built-in catalogue."""
    return CatalogueView(templates=len(manifest.contents.entries), left_out=len(manifest.contents.left_out))


def with_details(view: CatalogueView, manifest: CatalogueManifest) -> CatalogueView:
    """Add the fields that a list omits: invalid templates and package files."""
    left_out = list(manifest.contents.left_out.items())[:_LEFT_OUT_SHOWN_MAX]
    packages = [ListedPackage(each.file, each.sha256, each.size) for each in manifest.packages]
    return replace(view, invalid=[InvalidTemplate(*each) for each in left_out], packages=packages)


def signer_of(listed: CatalogueListing | None) -> Signer | None:
    """Return the `fingerprint` and `comment` of the catalogue's key, or None if it has no key."""
    if listed is None or not listed.row.source.key:
        return None
    return Signer(listed.row.source.signer, listed.row.source.key_comment)


def _list_of(item: Json) -> Json:
    return {"type": "array", "items": item}


_FLAG: Final[Json] = {"type": "boolean"}
_TEXTS: Final = _list_of(TEXT)
_CARD: Final[dict[str, Json]] = {
    **dict.fromkeys(("name", "catalogue", "title", "description", "version", "hash", "licence"), TEXT),
    "tags": _TEXTS,
    "withdrawn": {**TEXT_OR_NULL, "description": "Why."},
    "signer": SchemaBuilder().schema(Signer | None),
    "needs": object_of(
        {
            "connections": _list_of(object_of({"name": TEXT, "type": TEXT, "steps": _TEXTS})),
            **dict.fromkeys(("packages", "secrets", "clients", "python", "workflows", "systems"), _TEXTS),
        }
    ),
    "ready": {
        **_FLAG,
        "description": "Whether the caller has the required packages and a connection of each required type.",
    },
    "missing": _list_of(
        object_of({"kind": {"type": "string", "enum": ["package", "connection", "python"]}, "name": TEXT})
    ),
    "graph": object_of(
        {
            "nodes": _list_of(object_of({"id": TEXT, "type": TEXT})),
            "edges": _list_of(object_of({"source": TEXT, "target": TEXT})),
            "steps_total": COUNT,
        }
    ),
}
_TEMPLATE_DETAILS: Final[dict[str, Json]] = {
    "workflow": {"description": "Exactly as in the template's file."},
    "readme": {**TEXT, "description": "Markdown without HTML."},
    "parameters": _list_of(
        {"description": "`name`, `title`, `description`, `at`, `schema`, `required` and more."}
    ),
    "samples": {"description": "Keyed by name."},
    "schedule": {"description": "The suggested trigger; null if the workflow is started manually."},
    "python": {"description": "The files that contain the template's Python steps, keyed by name."},
}

SCHEMAS: Final[dict[str, Json]] = {
    "Template": object_of(_CARD | _TEMPLATE_DETAILS, optional=tuple(_TEMPLATE_DETAILS)),
}
