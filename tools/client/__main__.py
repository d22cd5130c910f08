"""Writes the generated modules of the client, unless they are up to date."""

from __future__ import annotations

import argparse
import sys

from tools.client.document import SNAPSHOT, OverlayError
from tools.client.files import FOLDERS, write_changes


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.client", description=__doc__)
    parser.add_argument("--snapshot", action="store_true", help="first update openapi.json from the routes")
    if parser.parse_args().snapshot:
        if not all(folder.exists() for folder in FOLDERS):  # The node imports the client.
            write_changes()
        from tools.client.snapshot import snapshot_text

        SNAPSHOT.write_text(snapshot_text(), "utf-8")
    write_changes()


if __name__ == "__main__":
    try:
        main()
    except OverlayError as error:
        sys.exit(str(error))
