"""A pattern of patients means what it means to Python, or is refused."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedward_imaging.datasets import PatientPatternError, check_pattern, find_patient

PATTERNS = [
    "^(P[0-9]+)",
    r"^(\w+?)_",
    r"^([^\W_]+)",
    r"(\D+)\d{,2}\Z",
    r"^(\S+)\s|^([\w-]+)",
    r"(?i)^(?P<patient>p[]\d[]*)",
    r"[\W_]+\d",
]


@given(st.text("Pp_- .[]019üЖ患٣\N{NO-BREAK SPACE}\udcfc", max_size=8))
def test_a_pattern_finds_what_python_finds(name):
    for pattern in PATTERNS:
        match = re.search(pattern, name)
        expected = match and next((group for group in match.groups() if group is not None), match[0])
        assert find_patient(pattern, name) == (expected or None), pattern


def test_a_pattern_that_makes_python_backtrack_for_ever_ends():
    assert find_patient("^((?:[a-z]+-?)+)$", "a" * 200 + "_") is None


@pytest.mark.parametrize("pattern", [r"^(.+)(?=_)", r"(?<=_)\d+", r"(\d)\1"])
def test_what_re2_lacks_is_refused(pattern):
    with pytest.raises(PatientPatternError, match="without lookahead"):
        check_pattern(pattern)


def test_a_word_boundary_is_refused_only_where_it_would_be_misplaced():
    assert find_patient(r"^(.+?)\b", "Miller-1") == "Miller"
    with pytest.raises(PatientPatternError):
        find_patient(r"^(.+?)\b", "Müller-1")
