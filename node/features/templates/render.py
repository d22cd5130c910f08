"""Renders catalogues as JSON, and defines the OpenAPI schemas of catalogues and templates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    TEXT,
    TEXT_OR_NULL,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.responses.render import time_text
from node.features.templates.queries import CatalogueListing
from node.features.templates.state import BUILT_IN

if TYPE_CHECKING:
    from node.features.templates.storage import CatalogueManifest

_LEFT_OUT_SHOWN_MAX: Final = 100


def catalogue_object(listed: CatalogueListing, now: float) -> dict[str, Any]:
    """Render a catalogue that a user added."""
    row, source, content = listed.row, listed.row.source, listed.row.taken
    expires_at = content.edition.expires_at
    return {
        "name": listed.name,
        "of": "tenant" if listed.owner else "cluster",
        "kind": source.kind,
        "source": source.address,
        "ref": source.ref or None,
        "connection": source.connection or None,
        "signer": signer_of(listed),
        "number": content.edition.number or None,
        "commit": content.commit or None,
        "expires_at": time_text(expires_at) if expires_at else None,
        "expired": 0 < expires_at <= now,
        "templates": content.templates,
        "left_out": content.left_out,
        "bytes": content.size,
        "every_s": None if source.kind == "folder" else round(source.every_s),
        "added_at": time_text(row.changed_at),
        "added_by": row.added_by,
        "taken_at": time_text(row.taken_at),
        "checked_at": time_text(row.checked_at),
        "problem": row.problem or None,
    }


def built_in_object(manifest: CatalogueManifest) -> dict[str, Any]:
    """Render the built-in catalogue with the same fields as `catalogue_object`."""
    counts = {"templates": len(manifest.contents.entries), "left_out": len(manifest.contents.left_out)}
    return (
        dict.fromkeys(_CATALOGUE)
        | {"name": BUILT_IN, "of": "release", "kind": "built-in", "expired": False}
        | counts
    )


def details_object(manifest: CatalogueManifest) -> dict[str, Any]:
    """Render the fields that only the detail view has: invalid templates and package files."""
    left_out = list(manifest.contents.left_out.items())[:_LEFT_OUT_SHOWN_MAX]
    return {
        "invalid": [{"name": name, "reason": reason} for name, reason in left_out],
        "packages": [
            {"file": each.file, "sha256": each.sha256, "bytes": each.size} for each in manifest.packages
        ],
    }


def signer_of(listed: CatalogueListing | None) -> dict[str, str] | None:
    """Return the `fingerprint` and `comment` of the catalogue's key, or None if it has no key."""
    if listed is None or not listed.row.source.key:
        return None
    return {"fingerprint": listed.row.source.signer, "comment": listed.row.source.key_comment}


def _list_of(item: Json) -> Json:
    return {"type": "array", "items": item}


_FLAG: Final[Json] = {"type": "boolean"}
_TEXTS: Final = _list_of(TEXT)
_SIGNER: Final[Json] = {**object_of({"fingerprint": TEXT, "comment": TEXT}), "type": ["object", "null"]}
_FACET: Final = _list_of(ref("TemplateFacet"))
_CATALOGUE: Final[dict[str, Json]] = {
    "name": TEXT,
    "of": {"type": "string", "enum": ["release", "cluster", "tenant"]},
    "kind": {"type": "string", "enum": ["built-in", "folder", "git", "http"]},
    "source": TEXT_OR_NULL,
    "ref": TEXT_OR_NULL,
    "connection": TEXT_OR_NULL,
    "signer": _SIGNER,
    "number": {**COUNT_OR_NULL, "description": "Of the state that is in use."},
    "commit": TEXT_OR_NULL,
    "expires_at": TIME_OR_NULL,
    "expired": {**_FLAG, "description": "It stays in use, but nothing says that it is the newest."},
    "templates": COUNT,
    "left_out": {**COUNT, "description": "Folders that are no valid templates."},
    "bytes": COUNT_OR_NULL,
    "every_s": COUNT_OR_NULL,
    "added_at": TIME_OR_NULL,
    "added_by": TEXT_OR_NULL,
    "taken_at": TIME_OR_NULL,
    "checked_at": TIME_OR_NULL,
    "problem": {**TEXT_OR_NULL, "description": "Why the last look at its source was refused, or has failed."},
}
_DETAILS: Final[dict[str, Json]] = {
    "invalid": _list_of(object_of({"name": TEXT, "reason": TEXT})),
    "packages": _list_of(object_of({"file": TEXT, "sha256": TEXT, "bytes": COUNT})),
}
_CARD: Final[dict[str, Json]] = {
    **dict.fromkeys(("name", "catalogue", "title", "description", "version", "hash", "licence"), TEXT),
    "tags": _TEXTS,
    "withdrawn": {**TEXT_OR_NULL, "description": "Why."},
    "signer": _SIGNER,
    "needs": object_of(
        {
            "connections": _list_of(object_of({"name": TEXT, "type": TEXT, "steps": _TEXTS})),
            **dict.fromkeys(("packages", "secrets", "clients", "python", "workflows", "systems"), _TEXTS),
        }
    ),
    "ready": {**_FLAG, "description": "The caller has its packages, and a connection of each type."},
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
    "workflow": {"description": "As its file has it."},
    "readme": {**TEXT, "description": "Markdown without HTML."},
    "parameters": _list_of(
        {"description": "`name`, `title`, `description`, `at`, `schema`, `required` and more."}
    ),
    "samples": {"description": "By name."},
    "schedule": {"description": "What starts it; null: people do."},
    "python": {"description": "The files with its Python steps, by name."},
}

SCHEMAS: Final[dict[str, Json]] = {
    "Catalogue": object_of(_CATALOGUE | _DETAILS, optional=tuple(_DETAILS)),
    "Catalogues": object_of({"catalogues": _list_of(ref("Catalogue"))}),
    "CataloguePart": object_of({"payload": TEXT, "bytes": COUNT}),
    "Template": object_of(_CARD | _TEMPLATE_DETAILS, optional=tuple(_TEMPLATE_DETAILS)),
    "TemplateFacet": object_of({"name": TEXT, "count": COUNT}),
    "Templates": object_of(
        {
            "templates": _list_of(ref("Template")),
            "total": COUNT,
            "partial": {**_FLAG, "description": "None has all the words; these have some."},
            "facets": object_of({"systems": _FACET, "tags": _FACET, "catalogues": _FACET}),
            "next_cursor": TEXT_OR_NULL,
        }
    ),
}
