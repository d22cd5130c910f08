"""Health, readiness, status and metrics of a node.

Start with `api.py`. `sbom.py` and `console_packages.py` build the software bill of materials.
"""

STABLE_ID = "about"
