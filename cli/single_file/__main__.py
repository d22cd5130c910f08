"""The launcher's entry point: `python -m cli.single_file CALLED ARGUMENT…`, where CALLED becomes `argv[0]`."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path

from cli.single_file import owners, packages, versions


def run(tree: Path) -> None:
    """Update the package folder, remove unused versions, and run the CLI."""
    from cli.main import main

    if sys.prefix != sys.base_prefix and not versions.is_installation(Path(sys.prefix)):
        with contextlib.suppress(OSError):  # A read-only folder is still usable.
            called = Path(sys.argv[0]).resolve()
            is_own = not owners.ownership_problem(called, may_be_in_tmp=False)
            packages.prepare(Path(sys.prefix), tree, command=called if is_own else None)
    if not versions.is_installation(tree.parent.parent):
        versions.remove_unused(tree.parent, retained={tree.name})
    main()


if __name__ == "__main__":
    del sys.argv[0]
    try:
        run(Path(sys.base_prefix))
    except ModuleNotFoundError as error:
        sys.exit(
            f"Error: {error}\nIf files of {sys.base_prefix} were deleted, as by a cleaner of caches, remove that "
            "folder, and start or install the single file again."
        )
