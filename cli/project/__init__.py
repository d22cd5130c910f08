"""Projects: folders that hold a `thaiyyal.toml`, workflows, Python steps, schedules and tests. Start with layout.py.

    layout.py       finds the project, and names its files
    template/       the files that `init` creates
    master_key.py   creates the project's master key
    dev_lock.py     tells other commands where the project's development node listens
    files.py        reads a project; config.py reads its thaiyyal.toml
    plan.py         compares a project with a cluster, for `plan` and `apply` (cli/workflows/)
    packages.py     plans integrations and steps; steps_package.py and describe_steps.py package the code
    local_validation.py  validates workflows against the packages that a plan adds
    python_files.py finds the local modules that code imports; dependencies.py reads its libraries
    project_sources.py  selects the files of a project's package; data_files.py adds the data files that code reads
    missing_wheels.py  adds wheels for a new Python or CPU to the stored versions
    code_workflows.py  turns workflow functions into definitions to register
    scripts.py      reads the Python files that `deploy` gets outside a project
    sync.py         applies the valid files for `dev`

`dev`, which runs a project on this machine, is in cli/server/.
"""
