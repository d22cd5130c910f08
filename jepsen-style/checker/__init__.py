"""A linearizability checker for recorded histories of concurrent operations.

Read `linearizability.py` first, which searches for a valid order. `history.py` parses and validates the JSON lines, and
`models.py` defines how each operation changes the state. The search is pure and takes its clock as an argument; nothing
here runs a cluster or a client. The command is `../check.py`.
"""
