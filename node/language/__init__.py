"""The workflow language: loads, validates, plans and runs workflow definitions.

Start with `definition.py`. `loading/` turns text into a definition, `plan.py` compiles it, and `runtime/` runs its
steps. `values.py` and `codec.py` define the values, and `messages.py` defines the messages between coordinators and
runners.

Language version 1 is compatible with the original Go engine. `v2/` implements language version 2.
"""
