"""Maps classes to the names under which `tests/data/formats` records them.

A sample is recorded under the name of its class. `tests/data/format_names.json` has the exceptions: renamed classes
of debug bundles, whose list of names never changes, and classes that would share a name within one family.
"""

import json
from pathlib import Path
from typing import Any, get_args, get_origin

from node.schema.pages import Page

_RENAMED = json.loads((Path(__file__).parent / "data" / "format_names.json").read_text())


def recorded_name(kind: Any) -> str:
    cls = get_origin(kind) or kind
    if cls is Page:  # Each item type has its own sample.
        name = f"Page[{get_args(kind)[0].__name__}]"
        return _RENAMED.get(name, name)
    return _RENAMED.get(f"{cls.__module__}.{cls.__name__}", cls.__name__)
