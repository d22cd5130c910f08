"""Step packages: their wheels are in the payload store, and every node unpacks an environment for each.

Start with `installation.py`, which validates and test-loads an uploaded package. `state.py` records it,
`distribution.py` tells every node to sync, and `environments.py` unpacks it.

The modules that need `packaging` or `installer` (`installation`, `wheel_selection`, `wheel_files`, `unpack`) are
imported only when there is a package.
"""
