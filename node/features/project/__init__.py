"""The project that owns each resource, and the dependents of a resource, which `apply` needs to change it safely.

The cluster only records the owners. `plan` and `apply` act on them (cli/workflows/folder_owners.py).
"""
