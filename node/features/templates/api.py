"""The routes under /v1/catalogues and /v1/templates.

Handlers import their dependencies lazily, so a node that gets no such requests never loads them.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
    VALIDATED_UPDATE_PROBLEMS,
)
from node.api.requests.query_parameters import BooleanFlag, Cursor, Limit, Parse
from node.api.requests.uploads import receive_to_file
from node.api.responses.problems import invalid_query, invalid_value
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.api.router import Route
from node.api.shared.partitions import query_partitions
from node.api.shared.payload_transfers import PayloadTransferLimits, spool_files
from node.authorization import evaluator
from node.authorization.permissions import Permission
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import Conflict, RequestInvalid, TooLarge
from node.features.templates import render
from node.features.templates.background import TemplateService
from node.features.templates.instantiation.api import (
    get_workflow_template,
    install_template_code,
    list_made_workflows,
    try_template,
    update_from_template,
    use_template,
)
from node.features.templates.publishing.api import find_secrets, get_drawn_sample
from node.features.templates.queries import CatalogueListing, CheckCanAddCatalogue, RemoveCatalogueMutation
from node.features.templates.render import CatalogueView
from node.features.templates.state import BUILT_IN
from node.schema.json_fields import Count, Doc, Envelope

# Re-exported because routes are discovered in this module.
__all__ = [
    "find_secrets",
    "get_drawn_sample",
    "get_workflow_template",
    "install_template_code",
    "list_made_workflows",
    "try_template",
    "update_from_template",
    "use_template",
]

TAG: Final = "templates"
TAG_ABOUT: Final = "Catalogues of workflow templates"
SCHEMAS: Final = render.SCHEMAS

part_bytes_max: Final = 32 * 1024 * 1024
parts_max: Final = 12
"""The limit on parts per upload, which is enough for a catalogue of the maximum size."""
query_chars_max: Final = 500
_PART_RETENTION_S: Final = 86_400.0  # a change request may have to be approved first
_PAGE: Final = 50

_Parts = Annotated[list[Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")]], Meta(max_length=parts_max)]


class CatalogueBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/catalogues`.

    - `source`: a Git or HTTP URL. With `folder`, a display name for the folder.
    - `folder`: the parts of the folder's zip file, from `POST /v1/catalogue-parts`.
    - `key`: the signer's public key. It is optional only for a folder.
    - `ref`: a Git tag, branch or commit.
    - `connection`: a connection of type http that holds the credentials.
    - `cluster`: make the catalogue available to all tenants.
    - `every_s`: the seconds between checks for updates.
    """

    name: Annotated[str, Meta(max_length=200)]
    source: Annotated[str, Meta(max_length=1000)] = ""
    folder: _Parts = []
    key: Annotated[str, Meta(max_length=16_384)] | None = None
    ref: Annotated[str, Meta(max_length=200)] | None = None
    connection: Annotated[str, Meta(max_length=200)] | None = None
    cluster: bool = False
    every_s: Annotated[int, Meta(ge=60, le=30 * 86_400)] = 3600


class CatalogueRefreshBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/catalogues/{name}/refresh`.

    For a catalogue that was added as a folder, `folder` lists the parts of the new zip file.
    """

    folder: _Parts = []


class CataloguePart(Struct, frozen=True):
    """An uploaded part of a folder's zip file."""

    payload: str
    bytes: Count


def _parse_text(text: str) -> str:
    if len(text) > query_chars_max:
        raise ValueError(f"must have at most {query_chars_max} characters (limit: query_chars_max)")
    return text


def _parse_names(text: str) -> frozenset[str]:
    return frozenset(each.strip().lower() for each in _parse_text(text).split(",")) - {""}


SearchText = Annotated[str, Parse(_parse_text)]
Names = Annotated[frozenset[str], Parse(_parse_names)]


@Route(
    "GET /v1/templates",
    "listTemplates",
    Permission.WORKFLOWS,
    {200: render.TemplateMatches},
    problems=(400, 404, 503),
    resource="Some",
)
async def list_templates(
    call: Call,
    *,
    q: Annotated[SearchText, Doc("Search words or word prefixes.")] = "",
    system: Annotated[
        Names, Doc("Return only templates that use these systems (comma-separated).")
    ] = frozenset(),
    tag: Annotated[Names, Doc("Return only templates with these tags (comma-separated).")] = frozenset(),
    catalogue: Annotated[SearchText, Doc("Return only templates from this catalogue.")] = "",
    ready: Annotated[
        BooleanFlag,
        Doc("Return only templates for which the caller has the required connections and packages."),
    ] = False,
    limit: Limit = _PAGE,
    cursor: Cursor = None,
) -> AnyReply:
    """Search for templates. Returns the best matches first, with counts per system and tag."""
    from node.features.templates.gallery_pages import TemplateFilter, search_response

    cursor = cursor or "0"
    if not re.fullmatch("[0-9]{1,7}", cursor):
        raise invalid_query("cursor", "must be the `next_cursor` of the previous page")
    search_filter = TemplateFilter(q, system, tag, ready, int(cursor), int(cursor) + limit)
    return Reply(await search_response(call, catalogue, search_filter))


@Route(
    "GET /v1/templates/{catalogue}/{name}",
    "getTemplate",
    Permission.WORKFLOWS,
    {200: "Template"},
    problems=(400, 404, 409, 429, 503),
    resource="Some",
)
async def get_template(call: Call) -> AnyReply:
    """Get a template with its workflow, README, parameters and samples.

    Use `-` as the catalogue to look in all catalogues.
    """
    from node.features.templates.gallery_pages import template_response

    call.query()
    return Reply(await template_response(call, call.parameters["catalogue"], call.parameters["name"]))


@Route("GET /v1/catalogues", "listCatalogues", Permission.WORKFLOWS, problems=(400, 503), resource="Some")
async def list_catalogues(call: Call) -> Annotated[list[CatalogueView], Envelope("Catalogues", "catalogues")]:
    """List the catalogues: the built-in one, then those of the cluster and the tenant by name."""
    from node.features.templates.gallery import list_added_catalogues

    call.query()
    built_in, _ = await call.node.service(TemplateService).manifests.built_in()
    added = [render.added_view(each, time.time()) for each in await list_added_catalogues(call)]
    return [render.built_in_view(built_in), *added]


@Route(
    "GET /v1/catalogues/{name}",
    "getCatalogue",
    Permission.WORKFLOWS,
    problems=(400, 404, 503),
    resource="Some",
)
async def get_catalogue(call: Call) -> CatalogueView:
    """Get a catalogue, with its invalid templates and its files under `packages/`."""
    call.query()
    return await _catalogue_details(call, call.parameters["name"])


@Route(
    "GET /v1/catalogues/{name}/packages/{file}",
    "getCatalogueFile",
    Permission.WORKFLOWS,
    {200: ""},
    problems=(400, 404, 429, 503),
    content="application/octet-stream",
    resource="Some",
)
async def get_catalogue_file(call: Call) -> AnyReply:
    """Download a wheel or lock file from a catalogue."""
    from node.features.templates.gallery import read_package_file

    call.query()
    chunks = await read_package_file(call, call.parameters["name"], call.parameters["file"])

    async def parts() -> AsyncGenerator[bytes]:
        with call.server.singleton(PayloadTransferLimits).downloads.reserve():
            async with aclosing(chunks):
                first = await anext(chunks)
                yield b""
                yield first
                async for chunk in chunks:
                    yield chunk

    stream = parts()
    await anext(stream)  # so that errors before the first chunk become an HTTP status
    return StreamReply(stream, content_type="application/octet-stream")


@Route(
    "POST /v1/catalogues",
    "addCatalogue",
    Permission.WRITE,
    statuses=(201,),
    problems=CREATE_PROBLEMS,
    resource="Tenant",
    is_node_local=True,
)
async def add_catalogue(call: Call, body: CatalogueBody) -> CatalogueView:
    """Add a catalogue: fetch it, verify it and pin its key. A cluster-wide one requires a cluster admin."""
    from node.features.templates.sources import parse_catalogue_source

    source = parse_catalogue_source(body, call.caller.tenant)
    if body.cluster:
        await _check_may_change_for_cluster(call)
        if call.node.partitions.directory.partitions:  # A tenant in any partition may have taken the name.
            found = await query_partitions(call, CheckCanAddCatalogue(CLUSTER, body.name))
            for why in filter(None, found.complete().values()):
                raise Conflict(why)
    owner = CLUSTER if body.cluster else call.caller.tenant
    await _service_for_fetching(call).syncer.add(
        owner, body.name, source, body.folder, by=call.caller.subject
    )
    await _update_partitions(call, owner)
    return await _catalogue_details(call, body.name)


@Route(
    "POST /v1/catalogues/{name}/refresh",
    "refreshCatalogue",
    Permission.WRITE,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Tenant",
    row="catalogues name",
    is_node_local=True,
)
async def refresh_catalogue(call: Call, body: CatalogueRefreshBody) -> CatalogueView:
    """Fetch all files of a catalogue again. If they are rejected, the last valid edition stays in use."""
    listed = await _modifiable_catalogue(call)
    source = listed.row.source
    if source.kind == "folder" and not body.folder:
        how = f"`thaiyyal-node templates catalogues refresh {listed.name} FOLDER` uploads it again"
        raise invalid_value(
            "folder",
            f"{listed.name} was uploaded from the folder {source.address}, which the nodes cannot read: "
            f"{how}",
        )
    if source.kind != "folder" and body.folder:
        raise invalid_value("folder", f"{listed.name} is fetched from {source.address}: omit the folder")
    await _service_for_fetching(call).syncer.refresh(listed, body.folder, sender=call.caller.tenant)
    await _update_partitions(call, listed.owner)
    return await _catalogue_details(call, listed.name)


@Route(
    "DELETE /v1/catalogues/{name}",
    "removeCatalogue",
    Permission.WRITE,
    problems=(400, 404, 409, 429, 503, 507),
    resource="Tenant",
    row="catalogues name",
)
async def remove_catalogue(call: Call) -> None:
    """Remove a catalogue with its pinned key and edition number. Workflows created from it remain."""
    call.query()
    listed = await _modifiable_catalogue(call)
    await call.call_leader(RemoveCatalogueMutation(listed.owner, listed.name, listed.row.revision))
    await _update_partitions(call, listed.owner)


@Route(
    "POST /v1/catalogue-parts",
    "putCataloguePart",
    Permission.WRITE,
    statuses=(201,),
    any_body=True,
    problems=CREATE_PROBLEMS,
    resource="Tenant",
    is_dry_run=True,
    is_audited=True,
)
async def put_catalogue_part(call: Call) -> CataloguePart:
    """Upload up to 32 MiB of a folder's zip file, for use in the `folder` field within a day."""
    from node.features.templates.storage import store_file

    call.query()
    payloads = _service_for_fetching(call).node.payloads
    too_large = TooLarge(
        f"a part can have at most {part_bytes_max} bytes (limit: part_bytes_max): split the file into "
        "several parts"
    )
    with (
        call.server.singleton(PayloadTransferLimits).uploads.reserve(),
        spool_files(payloads.spool, 1) as [path],
    ):
        size = await receive_to_file(call, path, part_bytes_max, too_large)
        if not size:
            raise invalid_value(
                "body", "the body is empty; send the zip file as the body (with curl, --data-binary @FILE)"
            )
        payload = await store_file(payloads, path, call.caller.tenant, _PART_RETENTION_S)
    return CataloguePart(payload, size)


def _service_for_fetching(call: Call) -> TemplateService:
    """Return the template service if this node may fetch catalogues. Raises `RequestInvalid` or `Conflict`."""
    service = call.node.service(TemplateService)
    if service.node.coordinator is None:
        text = (
            "workers do not fetch catalogues: send the request to a node that can vote (`thaiyyal-node "
            "cluster members` shows them)"
        )
        raise RequestInvalid(text, code="role_forbidden", status=403)
    return service


async def _modifiable_catalogue(call: Call) -> CatalogueListing:
    """Return the catalogue named in the path, if the caller may change it.

    Raises `NotFound`, `Conflict` or `Forbidden`.
    """
    from node.features.templates.gallery import catalogue_not_found, list_added_catalogues

    name = call.parameters["name"]
    if name == BUILT_IN:
        raise Conflict(f"{BUILT_IN} is part of the release and changes only when you upgrade")
    listed = next((each for each in await list_added_catalogues(call) if each.name == name), None)
    if listed is None:
        raise catalogue_not_found(name)
    if listed.owner == CLUSTER:
        await _check_may_change_for_cluster(call)
    return listed


async def _check_may_change_for_cluster(call: Call) -> None:
    """Raise unless the caller may change a cluster-wide catalogue, which is fetched with their tenant's connections."""
    await call.check(Permission.CLUSTER_ADMIN, evaluator.CLUSTER)
    if call.node.partition.number:
        raise Conflict(
            f"the tenant {call.caller.tenant} is in the partition {call.node.partition.name}, which cannot change a "
            "cluster-wide catalogue: send the request for the tenant `default` (`--tenant default`)"
        )


async def _update_partitions(call: Call, owner: str) -> None:
    if owner == CLUSTER:
        await call.server.routing.update_shared_data(with_payloads=True)


async def _catalogue_details(call: Call, name: str) -> CatalogueView:
    from node.features.templates.gallery import catalogue_for

    catalogue = await catalogue_for(call, name)
    view = (
        render.added_view(catalogue.listed, time.time())
        if catalogue.listed
        else render.built_in_view(catalogue.manifest)
    )
    return render.with_details(view, catalogue.manifest)
