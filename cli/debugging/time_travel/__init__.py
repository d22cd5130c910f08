"""`thaiyyal-node debug`: steps through the events of an execution (docs/reference/time-travel.md).

Start with `repl.py`, which reads from the terminal or a pipe, and `stepper.py`, which tracks the position and queries
the node. Three modules are pure: `command_parser.py` parses the input, `navigation.py` finds the target event, and
`formatting.py` formats responses. `bundle_client.py` serves the same queries from a debug bundle.
"""
