import pytest
from hack.federation.helm import MISSING, helm


@pytest.fixture(scope="session", autouse=True)
def _helm() -> None:
    """Skip before a module's own fixtures render a chart."""
    if helm() is None:
        pytest.skip(MISSING)
