"""Limits of a debug bundle file. A bundle that would be rejected on opening is already rejected on export."""

from __future__ import annotations

from typing import Final

unpacked_bytes_max: Final = 256 * 1024 * 1024
"""The total size of all files, counted as they are read."""
file_bytes_max: Final = 384 * 1024 * 1024
"""The size of the bundle file. It fits `unpacked_bytes_max` uncompressed, encrypted and ASCII-armored."""
files_max: Final = 40_000
"""The number of ZIP entries, including folders and desktop metadata."""
parsed_bytes_max: Final = 512 * 1024 * 1024
"""The estimated memory of the parsed JSON: its bytes (times 4 if not ASCII), plus 64 per bracket, key or element."""
events_max: Final = 1_000_000
"""The number of step references in all journals. Each produces one or two events."""
rounds_max: Final = 2_000_000
"""The total number of rounds that all loops request."""
open_tasks_max: Final = 2_000_000
"""The concurrent rounds of one loop, multiplied by the tasks in each round."""
timelines_s_max: Final = 45.0
"""The CPU time allowed for computing the timelines of all executions."""
