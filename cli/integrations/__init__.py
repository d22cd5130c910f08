"""The `packages` and `connections` commands. Start with commands/packages.py.

package_upload.py      the steps of `integrations add`
package_wheels.py      finds the wheels for each platform in the cluster
package_index.py       builds, resolves and downloads wheels
package_scaffold.py    `integrations create`
connection_fields.py   reads connection fields from options, files and prompts
"""
