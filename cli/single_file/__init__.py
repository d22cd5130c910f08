"""What runs only in the single file, which brings its own Python (ADR 0041). Read first: startup.py.

    startup.py    at the start of each of its Pythons: the user's packages, certificates, the lock of what is in use
    __main__.py   the command, after the launcher
    packages.py   the folder that pip installs into, which is kept through updates
    owners.py     who else could change a folder that code is run from
    versions.py   unpacked versions: installing one for a service, removing those that nobody uses

The file is built by deploy/executable.py, and begins with deploy/launcher.sh.
"""
