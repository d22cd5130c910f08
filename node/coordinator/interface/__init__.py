"""The coordinator's public interface: every name that a feature may import, grouped by subject.

The modules contain only imports. All other names of the coordinator can change without affecting a feature's imports.
Start with `tables.py` and `state.py` to store data, `leader.py` to read it, and `extensions.py` to change how
executions run.

There are several modules, so that the CLI and child processes import only the parts that they need.
"""
