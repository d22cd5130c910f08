"""The files of one node. `catalog.py` says which are valid; `keeper.py` alone changes them, in a process."""
