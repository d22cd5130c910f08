"""Client calls for workflow versions.

Start with `names.py`, which parses references such as `order@8`. `releases.py` is `client.releases`, and
`migrations.py` is `client.migrations`.
"""
