"""Step packages: their wheels in the payload store, and an environment of each on every node.

adding.py checks and tries what comes, state.py keeps it, spreading.py has every node look, environments.py unpacks.
What needs `packaging` or `installer` (adding, choosing, wheel_files, unpack) is imported when a package is there.
"""
