"""The `thaiyyal-node` command, which parses arguments, calls a node and prints the result. Start with main.py.

    main.py               the root command group, and the handling of all errors
    command_registry.py   finds the commands and imports them on demand
    common/               shared options, exit statuses, file reading, and calls to a node
    ui/                   terminal output: tables, progress, JSON and hints
    single_file/          support for the single-file executable

Every other package serves one feature, such as executions/, workflows/ or server/. Each module in its commands/
folder is one command or command group, and the modules next to that folder support it.

Commands call a node through `thaiyyal.client`. Only those that work locally, such as `start`, `cluster restore` and
`run --local`, load the engine.
"""

import sys

# An editable installation can outlive the Python that it was made for. The other modules would raise a SyntaxError.
if sys.version_info < (3, 15):  # noqa: UP036
    sys.exit(
        f"Error: Thaiyyal Node needs Python 3.15 or newer, but {sys.executable} is {sys.version.split()[0]}. "
        "Install it again in a virtual environment of Python 3.15."
    )
