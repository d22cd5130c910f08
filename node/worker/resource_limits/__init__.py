"""Runs each step that declares `resources` in a dedicated runner with CPU and memory limits.

These runners are separate from the pool's slots. The leader decides which task gets how much.

- `runners.py` (read this first) decides when a task gets its runner and when its outcome is reported.
- `limiter.py` tracks the resources that the node offers, and sets the limits of each runner.
- `machine.py` detects the available resources, and `cgroups.py` manages the node's delegated cgroup, if any.
- `limit_supervisor.py` is each runner's parent process. It outlives all processes of the step, and monitors their
  memory if the kernel does not.
"""
