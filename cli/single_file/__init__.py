"""Support for the single-file executable, which bundles its own Python (ADR 0041). Start with startup.py.

    startup.py    runs when its Python starts: user packages, CA certificates, and the in-use lock
    __main__.py   the entry point that the launcher calls
    packages.py   the folder that pip installs into, which survives updates
    owners.py     checks that no other user can modify a folder that code runs from
    versions.py   installs unpacked versions for a service, and removes unused ones

deploy/executable.py builds the file, which starts with deploy/launcher.sh.
"""
