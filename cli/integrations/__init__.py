"""The `integrations` and `connections` commands. Start with commands/integrations.py.

package_upload.py      the steps of `integrations add`
uv_project.py          finds a project's uv settings, lock file and local libraries
other_tools.py         translates the indexes and sources of Poetry and PDM
project_wheels.py      collects the wheels of a project's dependencies, with uv
package_scaffold.py    `integrations create`
connection_fields.py   reads connection fields from options, files and prompts

The bundled integrations and the search for wheels are in node/features/integrations/sources/.
"""
