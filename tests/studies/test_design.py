"""The studies cover every pair of values, and every field of a job."""

from collections import Counter

import pytest
from tests.studies.factors import FIXED, UNBOUNDED, allowed_pairs, is_refused, read_array
from tests.studies.fields import UNVARIED
from tests.studies.jobs import settings_of

from fedward_operator.api.job import FederatedJobSpec

REGENERATE = "run python -m tests.studies.factors"


def job_fields():
    """Return the paths of a job's own fields, and of those in its sections."""
    schema = FederatedJobSpec.model_json_schema(by_alias=True)

    def names_in(node):
        if "$ref" in node:
            return names_in(schema["$defs"][node["$ref"].rpartition("/")[2]])
        names = set(node.get("properties", ()))
        for choice in [*node.get("anyOf", ()), *node.get("oneOf", ())]:
            names |= names_in(choice)
        return names

    fields = set()
    for section, node in schema["properties"].items():
        fields |= {f"{section}.{name}" for name in names_in(node)} or {section}
    return fields


@pytest.mark.parametrize("without", [frozenset(), UNBOUNDED], ids=["any study", "a study with a bound on its quality"])
def test_every_allowed_pair_of_values_meets_in_a_study(without):
    studies = [study for study in read_array() if without.isdisjoint(study.values)]
    pairs = [pair for pair in allowed_pairs() if without.isdisjoint(pair)]

    unmet = [pair for pair in pairs if not any(study.values >= set(pair) for study in studies)]

    assert not unmet, REGENERATE


def test_no_study_has_values_that_are_refused():
    assert not [study for study in read_array() if is_refused(study.values)], REGENERATE


def test_each_field_of_a_job_is_set_by_a_study_or_has_a_reason_why_not():
    in_studies = {path for study in (*FIXED, *read_array()) for path in settings_of(study)}
    listed = " ".join(UNVARIED.values()).split()

    assert Counter([*in_studies, *listed]) == Counter(job_fields()), "see tests/studies/fields.py"
