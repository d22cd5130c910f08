"""`python -m cli.single_file CALLED ARGUMENT…`: the command, called as CALLED."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path

from cli.main import main
from cli.single_file import packages, versions

if __name__ == "__main__":
    del sys.argv[0]
    tree = Path(sys.base_prefix)
    if sys.prefix != sys.base_prefix and not versions.is_installation(Path(sys.prefix)):
        with contextlib.suppress(OSError):  # it may be read-only, and is of use as it is
            packages.prepare(Path(sys.prefix), tree, command=Path(os.path.abspath(sys.argv[0])))
    if not versions.is_installation(tree.parent.parent):
        versions.remove_unused(tree.parent, kept={tree.name})
    main()
