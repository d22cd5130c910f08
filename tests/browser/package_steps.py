"""A step that is a thin wrapper around a PyPI package."""

from __future__ import annotations

from packaging.version import Version

from thaiyyal import step_type


@step_type("newest_version", effect="pure")
def newest_version(*, versions: list[str], previews: bool = False) -> str:
    """Finds the newest of some versions.

    Args:
        versions: As packages have them, such as 1.10 or 2.0rc1.
        previews: Whether those count that are not released yet.
    """
    return str(max(one for one in map(Version, versions) if previews or not one.is_prerelease))
