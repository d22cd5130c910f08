"""The notices about stored workflow versions that would be refused as new definitions, and about unused patches."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from cli.doctor.findings import HealthFinding
from cli.ui.text import one_line
from thaiyyal.api.workflows.releases import VersionProblems
from thaiyyal.client import ApiError, Client

_CHECK: Final = "stored versions"
_REQUESTS_MAX: Final = 5
_ADVICE: Final = (
    "These versions continue to run, but can give wrong results. Save each workflow with `thaiyyal-node workflows "
    "export FOLDER ID`, correct it, and register it again."
)


async def gather(client: Client) -> VersionProblems | None:
    """Return the problems, or None if the caller may not list them or some nodes still run 0.23.0."""
    found = None
    with suppress(ApiError):
        for _ in range(_REQUESTS_MAX):
            found = await client.releases.problems()
            if not found.unchecked:
                break
    return found


def findings(problems: VersionProblems | None) -> list[HealthFinding]:
    """Return one notice for each version. The advice is attached to the last one."""
    if problems is None:
        return []
    texts = [
        one_line(
            f"{each.workflow_id}@{each.version} would be refused today: {each.path or 'workflow'}: {each.message}"
        )
        for each in problems.versions
    ]
    if more := problems.total - len(texts):
        texts.append(f"{more} more would be refused today")
    found = [
        HealthFinding(_CHECK, "unknown", text, _ADVICE if at == len(texts) else "")
        for at, text in enumerate(texts, 1)
    ]
    for patch in problems.removable_patches:
        text = f"{patch.workflow_id}: no running execution needs the old branch of the patch {patch.name!r}"
        advice = "Remove that `ctx.patched` call and its old branch, and deploy."
        found.append(HealthFinding("patches", "unknown", one_line(text), advice))
    if problems.unchecked:
        text = f"{problems.unchecked} were not checked in time"
        found.append(
            HealthFinding(_CHECK, "unknown", text, "Run `thaiyyal-node doctor` again to check them.")
        )
    return found
