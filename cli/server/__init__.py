"""Commands that run and set up nodes: `start`, `dev`, `config`, `install` and `python`.

Start with commands/start.py.

    start_options.py   the options of `start`, and their conversion to node settings
    *_options          its API, audit, cluster, identity, region and sandbox options
    settings.py        combines flags, environment variables and the configuration file
    config_file.py     reads that TOML file
    config_examples.py generates commented examples of it
    reload.py          reloads settings on SIGHUP
    init_process.py    reaps zombie processes when the node is PID 1
    dev_cluster.py     the local cluster of `dev`
    dev_options.py     derives its options from those of `start`
    dev_project.py     reloads a project's files while `dev` runs
    processes.py       helpers for starting nodes as child processes
    chaos/             the `doctor --chaos` self-test
"""
