"""`thaiyyal-node debug dap`: a Debug Adapter Protocol server for executions (docs/guides/ide-debugging.md).

Start with `session.py`, which talks to the editor through `framing.py` and `editor.py`. The `launch` or `attach`
request selects one of three modes:

- `launch_mode.py` steps through a replay. It uses `stops.py`, `navigation.py`, `stop_inspector.py` and
  `replay_breakpoints.py`. `step_in.py` starts `debuggee.py` for a Python function.
- `attach_mode.py` sets breakpoints in a cluster. `leases.py` renews them, and `paused_step.py` shows a paused step.
- `relay.py` forwards the session of a Python function to debugpy.

`lines.py` maps the lines of a file to steps, and `variables.py` displays values.
"""
