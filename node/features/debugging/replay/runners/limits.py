"""Limits for the processes that run replays."""

from __future__ import annotations

from typing import Final

replay_s_max: Final = 60.0
"""The time for one execution and its children before the process is killed. `debug replay --timeout` overrides it."""
start_s_max: Final = 120.0
"""The time for a process to start, including the import of the user's modules."""
memory_bytes_max: Final = 2 * 1024**3
"""The writable memory of a process, the same as for a node's runner. A step that exceeds it fails."""
open_files_max: Final = 1024
answer_bytes_max: Final = 512 * 1024**2
"""The size of the response for one execution, including the replay's own recording."""
ahead_max: Final = 256
"""How many executions may start while an earlier one is unreported. Further ones wait for it."""
effects_max: Final = 100
"""The most attempted effects reported per execution, by step and round. Further ones are still blocked."""
