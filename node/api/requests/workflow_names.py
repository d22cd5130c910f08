"""Splits references such as `order@8` and `order@staging` before authorization, which uses only the id."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Meta

from node.api.openapi.schema import query
from node.api.responses.problems import invalid_query, invalid_value
from node.errors import NotFound
from thaiyyal.api.workflows.names import LABEL_PATTERN, VersionPin, parse_pin, split_name

if TYPE_CHECKING:
    from node.api.call import Call

WorkflowName = Annotated[
    str,
    Meta(
        min_length=1,
        max_length=241,
        pattern=r"^[A-Za-z0-9._~:-]{1,200}(@[A-Za-z0-9._~:-]*)?$(?!\n)",
        description="An id, `ID@VERSION` or `ID@LABEL`.",
    ),
]
LabelName = Annotated[str, Meta(pattern=rf"^{LABEL_PATTERN}$(?!\n)")]
VersionNumber = Annotated[int, Meta(ge=1, le=1 << 53)]
VersionOrLabel = VersionNumber | LabelName
VERSION_QUERY: Final = query(
    "version",
    {"anyOf": [{"type": "integer", "minimum": 1}, {"type": "string", "pattern": f"^{LABEL_PATTERN}$"}]},
    "A version number or a label. Defaults to the version labeled `live`, or to the newest if there is no "
    "such label.",
)


def workflow_id_of(call: Call) -> str:
    """Return the workflow id in the path. Raises `NotFound` if it is invalid or includes a version."""
    id = call.parameters["id"]
    if "@" in id:
        raise NotFound(
            f"no workflow has the id {id[:100]!r}: this request applies to all versions, so give the id without @"
        )
    if not 0 < len(id) <= 200:
        raise NotFound(f"no workflow has the id {id[:100]!r}")
    return id


def workflow_reference_of(call: Call) -> tuple[str, VersionPin]:
    """Return the workflow id and pin from the path and `VERSION_QUERY`.

    Raises `ApiError`, `NotFound` or `Conflict`.
    """
    name, version = call.parameters["id"], call.query().get("version")
    try:
        pin = None if version is None else parse_pin(version)
    except ValueError as error:
        raise invalid_query("version", str(error)) from None
    try:
        id, pin = split_name(name, version) if "@" in name else (workflow_id_of(call), pin)
    except ValueError as error:
        raise invalid_value("id", str(error)) from None
    return id, pin
