"""A plugin for pytest that gives a property test the same cases in every run.

With FEDWARD_TEST_RANDOM=1, Hypothesis searches at random instead.
"""

import os

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

IS_RANDOM = os.environ.get("FEDWARD_TEST_RANDOM") == "1"
SHARED_FIXTURES = (HealthCheck.function_scoped_fixture, HealthCheck.too_slow)
"""The health checks to suppress if the cases of a test share a fixture. A test's list replaces the profile's."""

settings.register_profile(
    "fedward",
    settings.get_profile("default"),  # Hypothesis loads another one where CI is set
    derandomize=not IS_RANDOM,
    database=None,
    print_blob=True,
    # Time limits fail on a busy machine.
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("fedward")

if not IS_RANDOM:
    # Hypothesis also draws the literals of all imported source, so the cases would depend on which tests ran before.
    # No setting turns that off. This line fails if a later version renames the function.
    pytest.MonkeyPatch().setattr(providers, "_get_local_constants", providers.Constants)
