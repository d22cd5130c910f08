"""What people are told of a bundle: when they have made it, and when they open it. Pure."""

from __future__ import annotations

from typing import Any, Final

from cli.debug.wording import escaped
from cli.output import size_text, some
from node.api.render import time_text
from node.bundles.bundle import ALL_VALUES, Bundle
from node.coordinator.state.state import decode_execution

_left_out_max: Final = 3


def made_line(path: str, bundle: Bundle, *, size: int, keys: int) -> str:
    """What is in a file that is about to be sent. `keys`: those that it is sealed for."""
    record, children = decode_execution(bundle.sources[bundle.id].record), len(bundle.sources) - 1
    name = (record.workflow_id or bundle.id) + (
        f" v{record.workflow_version}" if record.workflow_version else ""
    )
    if children:
        name += f" with {children:,} child{'' if children == 1 else 'ren'}"
    values = f"all values and error texts{' and logs' if bundle.logs else ''} as they are"
    if bundle.has_stand_ins:
        values = f"stand-ins for all values{_but_for(bundle.values, whole=True)}, no error texts or logs"
    seal = f"sealed for {keys} key{'' if keys == 1 else 's'}" if keys else "not sealed"
    return escaped(f"{path} ({size_text(size)}, {seal}): {name}; the whole definition; {values}")


def made_document(path: str, bundle: Bundle, *, size: int, keys: int) -> dict[str, Any]:
    """The same for programs."""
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


def lacking_lines(bundle: Bundle) -> list[str]:
    """What its maker could not put in."""
    lines = [f"child {id} is not in it: {why}" for id, why in list(bundle.left_out.items())[:_left_out_max]]
    if len(bundle.left_out) > _left_out_max:
        lines.append(f"nor are {len(bundle.left_out) - _left_out_max:,} more children")
    if bundle.masked:
        lines.append(f"it has {some(bundle.masked)} in place of values that its maker may not see")
    return [escaped(line[:500]) for line in lines]


def opened_lines(path: str, bundle: Bundle) -> list[str]:
    """What one has to know before believing what it shows."""
    lines = [f"{path}: execution {bundle.id}, exported at {time_text(bundle.made_at)} by {bundle.version}"]
    if bundle.has_stand_ins:
        lines.append(
            f"its values are stand-ins{_but_for(bundle.values, whole=False)}: steps and branches are "
            "the real ones, what expressions give is not"
        )
    if bundle.edited:
        lines.append(f"somebody has changed {some(bundle.edited)} in it since")
    return [*map(escaped, lines), *lacking_lines(bundle)]


def _but_for(values: tuple[str, ...], *, whole: bool) -> str:
    assert ALL_VALUES not in values
    return f" but {', '.join(values) if whole else some(values)}" if values else ""
