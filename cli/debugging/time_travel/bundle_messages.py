"""The messages shown when a debug bundle is exported or opened. Pure."""

from __future__ import annotations

from typing import Any, Final

from cli.debugging.time_travel.formatting import escape_unprintable
from cli.ui.text import abbreviate_list, size_text
from node.api.responses.render import time_text
from node.coordinator.state.executions.execution import decode_execution
from node.features.debugging.bundles.format.bundle import ALL_VALUES, DebugBundle

_left_out_max: Final = 3


def export_summary_line(path: str, bundle: DebugBundle, *, size: int, keys: int) -> str:
    """Summarize an exported file before the user shares it. `keys` is the number of keys it is encrypted for."""
    record, children = decode_execution(bundle.sources[bundle.id].record), len(bundle.sources) - 1
    name = (record.workflow_id or bundle.id) + (
        f" v{record.workflow_version}" if record.workflow_version else ""
    )
    if children:
        name += f" with {children:,} child{'' if children == 1 else 'ren'}"
    values = f"all values and error messages{' and logs' if bundle.logs else ''}, unredacted"
    if bundle.has_placeholders:
        values = f"placeholders for all values{_exceptions_text(bundle.values, whole=True)}, no error messages or logs"
    encryption = f"encrypted for {keys} key{'' if keys == 1 else 's'}" if keys else "not encrypted"
    return escape_unprintable(
        f"{path} ({size_text(size)}, {encryption}): {name}; the whole definition; {values}"
    )


def export_summary_json(path: str, bundle: DebugBundle, *, size: int, keys: int) -> dict[str, Any]:
    """Return the export summary for `--json`."""
    return {
        "file": path,
        "bytes": size,
        "sealed_for": keys,
        "execution_id": bundle.id,
        "children": [id for id in bundle.sources if id != bundle.id],
        "left_out": bundle.left_out,
        "values": list(bundle.values),
        "masked": list(bundle.masked),
        "has_logs": bool(bundle.logs),
    }


def omission_lines(bundle: DebugBundle) -> list[str]:
    """List the children and values that the exporting user could not include."""
    lines = [
        f"child {id} is not included: {why}" for id, why in list(bundle.left_out.items())[:_left_out_max]
    ]
    if len(bundle.left_out) > _left_out_max:
        lines.append(f"{len(bundle.left_out) - _left_out_max:,} more children are not included")
    if bundle.masked:
        lines.append(
            f"the bundle has {abbreviate_list(bundle.masked)} in place of values that its exporter may not see"
        )
    return [escape_unprintable(line[:500]) for line in lines]


def bundle_notice_lines(path: str, bundle: DebugBundle) -> list[str]:
    """Return a bundle's provenance and caveats, such as placeholders and edits."""
    lines = [f"{path}: execution {bundle.id}, exported at {time_text(bundle.made_at)} by {bundle.version}"]
    if bundle.has_placeholders:
        lines.append(
            f"all values are placeholders{_exceptions_text(bundle.values, whole=False)}: steps and branches are "
            "real, but the results of expressions are not"
        )
    if bundle.edited:
        lines.append(f"edited since the export: {abbreviate_list(bundle.edited)}")
    return [*map(escape_unprintable, lines), *omission_lines(bundle)]


def _exceptions_text(values: tuple[str, ...], *, whole: bool) -> str:
    assert ALL_VALUES not in values
    return f" except {', '.join(values) if whole else abbreviate_list(values)}" if values else ""
