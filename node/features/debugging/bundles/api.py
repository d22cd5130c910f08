"""`/v1/executions/{id}/bundle`: exports an execution and its children as one file."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, Final

from node.api.call import Call
from node.api.requests.query_parameters import BooleanFlag, Parse
from node.api.requests.short_ids import execution_id_of
from node.api.responses.replies import AnyReply, Reply, as_json, header_lines
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.step_logs import StepLogSource
from node.authorization.permissions import Permission
from node.cluster.payloads.offload import offload_if_large
from node.errors import RequestInvalid
from node.features.debugging.bundles.format.value_selectors import ALL, parse_selectors
from node.features.debugging.bundles.queries import GetBundle
from node.language import codec
from node.schema.json_fields import Doc

TAG: Final = "executions"

log_lines_max: Final = 10_000
log_bytes_max: Final = 8 * 1024 * 1024
"""The JSON size limit of a bundle's logs. The last lines of the execution and its nearest children have priority."""
_ZIP: Final = "application/zip"


def _parse_values(text: str) -> tuple[str, ...]:
    try:
        return parse_selectors(text)
    except RequestInvalid as error:
        raise ValueError(error.message) from None


@Route(
    "GET /v1/executions/{id}/bundle",
    "getBundle",
    Permission.READ,
    {200: ""},
    problems=(400, 404, 409, 413, 422, 429, 503),
    content=_ZIP,
    resource=CHECKED_ON_LOOKUP,
)
async def get_bundle(
    call: Call,
    *,
    values: Annotated[
        tuple[str, ...],
        Parse(_parse_values),
        Doc(
            "The values to export unmasked, comma-separated: node.price, node.rows[2], inputs.total. Use * "
            "for all values and for error messages. All other values are replaced with placeholders."
        ),
    ] = (),
    logs: Annotated[
        BooleanFlag, Doc("With values=*, also include what the steps printed and logged.")
    ] = False,
) -> AnyReply:
    """Export an execution and its children as a debug bundle.

    The `debug` and `replay` commands accept the file in place of an ID. The export is recorded in the audit log.
    """
    with_logs = logs and ALL in values
    id = await execution_id_of(call)
    made = await call.call_leader(GetBundle(id, values, with_logs))
    lines = await _logs(call, made.ids) if with_logs else {}
    size = len(made.file) + 200 * sum(map(len, lines.values()))
    headers = header_lines({"Content-Disposition": f'attachment; filename="{id}.tnx"'})
    return Reply(
        await offload_if_large(size, partial(_file, made.file, lines)), content_type=_ZIP, headers=headers
    )


async def _logs(call: Call, ids: Sequence[str]) -> dict[str, list[dict[str, Any]]]:
    """Return the executions' log lines, within the limits. Permission to read an execution includes its logs."""
    logs: dict[str, list[dict[str, Any]]] = {}
    lines_left, bytes_left = log_lines_max, log_bytes_max
    for service in [
        service for service in call.node.background.values() if isinstance(service, StepLogSource)
    ]:
        for id in ids:
            if lines_left <= 0 or bytes_left <= 0:
                break
            lines = await call.node.opening.texts(await service.rendered_lines(id, lines_left))
            first = len(lines)
            while first and (bytes_left := bytes_left - len(as_json(lines[first - 1]))) >= 0:
                first -= 1
            if first < len(lines):
                logs[id], lines_left = lines[first:], lines_left - len(lines) + first
    return logs


def _file(made: bytes, logs: dict[str, list[dict[str, Any]]]) -> bytes:
    data: bytes = codec.decode(made).data
    if not logs:
        return data
    from node.features.debugging.bundles.format.file import with_logs  # most nodes never need it

    return with_logs(data, logs)
