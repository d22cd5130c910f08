"""Finds the wheels of a package: among the bundled integrations, in local folders, and on a package index.

The CLI uses these modules on the user's machine. The node uses them when an admin installs an integration by name.

api.py              lists and installs the bundled integrations
installer.py        collects the wheels on this node, and adds them to the cluster
bundled.py          the catalog of the bundled integrations
bundled_wheels.py   builds their wheels
package_wheels.py   finds the wheels for each platform in the cluster
package_index.py    builds, resolves and downloads wheels
uv_command.py       runs uv with the settings of a project and of this machine
repacking.py        zips the wheels that uv has unpacked
index_settings.py   reads the index settings of pip and uv
errors.py           the errors of these modules
"""
