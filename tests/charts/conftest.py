import pytest
from hack.federation.helm import MISSING, helm


@pytest.fixture(autouse=True)
def _helm() -> None:
    if helm() is None:
        pytest.skip(MISSING)
