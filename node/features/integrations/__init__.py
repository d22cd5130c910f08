"""Integrations with external systems, such as databases, queues and web services.

`packages/` installs the wheels that provide steps, triggers and connection types on every node. `connections/` stores
the settings and credentials that those steps and triggers use. `sources/` finds the wheels of bundled and other
packages. Start with `packages/api.py`.
"""
