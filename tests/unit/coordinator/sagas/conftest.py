import pytest

from tests.support.rigs.saga_rig import SagaDriver


@pytest.fixture
def driver():
    """A state machine. Teardown checks that time travel reconstructs every state of every execution."""
    driver = SagaDriver()
    yield driver
    driver.check_recordings()
