"""The bounds of a bundle's file. What would be refused when it is opened is refused when it is made."""

from __future__ import annotations

from typing import Final

unpacked_bytes_max: Final = 256 * 1024 * 1024
"""Of all files in it together, counted as they are read."""
file_bytes_max: Final = 384 * 1024 * 1024
"""Of the file itself: as much, not compressed, sealed and armored."""
files_max: Final = 40_000
"""In the ZIP, with its folders and what a desktop adds to them."""
parsed_bytes_max: Final = 512 * 1024 * 1024
"""Of its JSON in memory: its bytes, four times in a text that is not ASCII, and 64 a bracket, name or element."""
events_max: Final = 1_000_000
"""Steps that the entries of its journals are about: each makes one event or two."""
rounds_max: Final = 2_000_000
"""That its loops ask for, together."""
open_tasks_max: Final = 2_000_000
"""Of one loop: the rounds that it begins at once, times the tasks of a round."""
timelines_s_max: Final = 45.0
"""Processor time in which the moments of its executions have to be computed."""
