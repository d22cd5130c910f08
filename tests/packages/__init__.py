"""The step packages against their real servers. With this package imported, their modules can be imported too."""

import sys
from pathlib import Path

PACKAGES = Path(__file__).parents[2] / "packages"

sys.path += sorted(str(module.parent) for module in PACKAGES.glob("*/thaiyyal_*"))
