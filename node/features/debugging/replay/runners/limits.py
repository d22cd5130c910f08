"""The bounds of the processes in which replays run."""

from __future__ import annotations

from typing import Final

replay_s_max: Final = 60.0
"""Of one execution with its children, unless `replay --timeout` says more; then its process is killed."""
start_s_max: Final = 120.0
"""Of the start of a process, with the import of the user's modules."""
memory_bytes_max: Final = 2 * 1024**3
"""That a process can write to, as much as a node's runner has; beyond it the step fails."""
open_files_max: Final = 1024
answer_bytes_max: Final = 512 * 1024**2
"""Of what a process says of one execution, with the replay's own recording."""
ahead_max: Final = 256
"""Executions that are begun while an earlier one is not told yet; then the others wait for it."""
effects_max: Final = 100
"""Steps and rounds of one execution that are named for having tried an effect; the others are stopped, too."""
