from contextlib import ExitStack

import pytest

from tests.support.rigs.code_rig import CodeDriver, loaded


@pytest.fixture
def load(tmp_path):
    """Return a function that imports source code as the module `shop`, after `PRELUDE`."""
    with ExitStack() as stack:
        yield lambda source: stack.enter_context(loaded(tmp_path, source))


@pytest.fixture(params=["suspended", "replayed"])
def drive(request, load):
    """Return a function that turns source code into a driver. Each test also runs with a replay at every turn."""
    drivers = []

    def driver_of(source):
        module = load(source)
        drivers.append(CodeDriver(replays=request.param == "replayed"))
        drivers[-1].module = module
        return drivers[-1]

    yield driver_of
    for driver in drivers:
        driver.turns.discard_idle(0)
