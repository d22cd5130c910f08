"""Tests the integration packages against real servers. Start with `test_every_package.py`.

Importing this package puts the integration packages on the import path.
"""

import sys
from pathlib import Path

PACKAGES = Path(__file__).parents[2] / "packages"

sys.path += sorted(str(module.parent) for module in PACKAGES.glob("*/thaiyyal_*"))
