"""The `integrations` and `connections` commands. Start with commands/integrations.py.

bundled.py             the catalog of the bundled integrations
package_upload.py      the steps of `integrations add`
package_wheels.py      finds the wheels for each platform in the cluster
package_index.py       builds, resolves and downloads wheels
index_settings.py      reads the index settings of pip and uv
package_scaffold.py    `integrations create`
connection_fields.py   reads connection fields from options, files and prompts
"""
