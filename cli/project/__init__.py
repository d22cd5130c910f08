"""Projects: folders that hold a `thaiyyal.toml`, workflows, Python steps, schedules and tests. Start with layout.py.

    layout.py   finds the project, and names its files
    template/   the files that `init` creates

`dev`, which runs a project on this machine, is in cli/server/.
"""
