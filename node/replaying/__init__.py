"""An execution once more, with today's definition and code: only the answers are old (docs/replay.md).

`change.py` is what is tried, `verdicts.py` what comes of it, and `replay.py` leads from the one to the other.
"""
