"""The main module of a process that a step starts with the `spawn` or `forkserver` method of `multiprocessing`.

That process imports the step's module again, and so needs the libraries that the node provides.
"""

import site
import sys
from pathlib import Path

if __name__ == "__mp_main__":
    sys.path += [str(Path(__file__).parents[2]), *site.getsitepackages()]
    # A child of the fork server resets `sys.path`, and runs this module again only if `__file__` does not name it.
    del __file__
