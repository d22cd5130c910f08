"""The `thaiyyal-node templates` and `thaiyyal-node templates catalogues` commands.

Start with `commands/templates.py`, which lists the subcommands. They are in `browse.py` (`search` and `show`),
`packages.py` (`add-packages`) and the `*_command` modules. `publication.py` does the work of `publish`, and
`catalogue_folders.py` indexes and signs a catalogue folder.
"""
