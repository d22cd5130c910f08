"""The command `thaiyyal-node`: parses, calls a node, prints. Read first: main.py.

    main.py           the group of commands, and what becomes of every error
    commands/         a file is a command
    options.py        options that several commands share; files.py: what users give as files
    questions.py      how a command asks a node; changes.py: and has executions changed
    output.py         tables, progress, plain lines, JSON; stand_ins.py: for terminals that are not UTF-8
    exits.py          exit statuses
    start_options.py  options of `start`; those about the API and other nodes: api_options.py, cluster_options.py
    settings.py       options that are also variables, and keys of a file, which config_file.py reads
    single_file/      what runs only in the file that brings its own Python
    chaos/            `doctor --chaos`

Commands talk to a node by thaiyyal.client; only `start`, `restore`, `recover` and `run --local` load the engine.
"""
