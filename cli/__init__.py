"""The `thaiyyal-node` command, which parses arguments, calls a node and prints the result. Start with main.py.

    main.py               the root command group, and the handling of all errors
    command_registry.py   finds the commands and imports them on demand
    aliases.py            the old names of commands and options
    common/               shared options, exit statuses, file reading, and calls to a node
    ui/                   terminal output: tables, progress, JSON and hints
    single_file/          support for the single-file executable

Every other package serves one feature, such as executions/, workflows/ or server/. Each module in its commands/
folder is one command or command group, and the modules next to that folder support it.

Commands call a node through `thaiyyal.client`. Only those that work locally, such as `start`, `cluster restore` and
`run --local`, load the engine.
"""
