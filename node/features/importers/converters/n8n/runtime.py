"""Embeds the shared JavaScript helpers in imported steps.

A step includes only the helpers that it calls, and does not depend on the importer at run time.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files
from typing import Final

_NAME: Final = re.compile(r"\bn8n[A-Z]\w+")


@cache
def _functions() -> dict[str, str]:
    texts = [files(__package__).joinpath(name).read_text("utf-8") for name in ("runtime.js", "dates.js")]
    return {_NAME.findall(each)[0]: each for text in texts for each in text.strip().split("\n\n")}


def with_functions(code: str) -> str:
    known = _functions()
    called = dict.fromkeys(name for name in _NAME.findall(code) if name in known)
    pending = list(called)
    while pending:
        new = [name for name in dict.fromkeys(_NAME.findall(known[pending.pop()])) if name not in called]
        called |= dict.fromkeys(new)
        pending += new
    return "\n\n".join([code, *[known[name] for name in called]])
