"""Workflow definitions and their versions.

Read `registry/` first.

registry/    registration, versions and signatures
validation/  checks of a definition, alone and against the cluster
releases/    labels, canary releases and rollbacks
migrations/  moving running executions to another version
"""
