"""Checks the data classes of a planned workflow, so that `apply` refuses an unknown one before any change."""

from __future__ import annotations

from cli.workflows.folder_files import WorkflowFile
from thaiyyal.client import ApiError, Client


async def unknown_class_problems(client: Client, file: WorkflowFile) -> list[str]:
    """Return a formatted problem for each data class that the tenant does not have. The file must be valid."""
    tree = file.source.value
    if tree.get("language") != 2:
        return []
    holders = {f"inputs.{name}": spec for name, spec in (tree.get("inputs") or {}).items()}
    holders |= {f"nodes[{index}]": step for index, step in enumerate(tree.get("nodes") or ())}
    used = {
        name: f"{path}.class"
        for path, holder in holders.items()
        if isinstance(holder, dict) and (given := holder.get("class"))
        for name in (given if isinstance(given, list) else [given])
        if name != "none"
    }
    try:
        known = [each.name for each in await client.erasure.classes()] if used else []
    except ApiError:  # The registration checks them too.
        return []
    return [
        file.describe(
            path,
            f"there is no class {name!r}: use {', '.join(known)}, or create it with "
            f"`thaiyyal-node privacy classes set {name}`",
        )
        for name, path in used.items()
        if name not in known
    ]
