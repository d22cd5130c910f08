"""The entry point of a package host: `python -P -s -S …/thaiyyal/host/__main__.py INBOX OUTBOX SETUP`.

It is run by path, so that it can import only `thaiyyal` and msgspec (libraries.py) from the node's environment.
"""

import importlib.util
import os
import sys


def main() -> None:
    folder = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    spec = importlib.util.spec_from_file_location("thaiyyal", os.path.join(folder, "__init__.py"))
    assert spec is not None
    assert spec.loader is not None
    sys.modules["thaiyyal"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["thaiyyal"])

    from thaiyyal.host.startup import start

    start(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])


if __name__ == "__main__":
    main()
