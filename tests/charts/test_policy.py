"""The site's chart writes out a policy's safe defaults, and requires the choice of a protection."""

import json

import pytest
from hack.federation.helm import CHARTS, VALUES, HelmError, render, run

from fedward_operator import naming
from fedward_operator.api.policy import CHOICES, SitePolicySpec
from fedward_operator.site.starting_terms import APPROVAL, MIN_CASES

pytestmark = pytest.mark.charts

EXACT = {"exactResults": True}
BUDGET = {"patientBudget": {"epsilon": 8}}


def policy_of(general, *own):
    volume = {"persistentVolumeClaim": {"claimName": "scans"}}
    datasets = [{"name": name, "volume": volume, **fields} for name, fields in zip("abc", own or [{}], strict=False)]
    return {"datasets": datasets, **general}


def rendered(policy):
    return next(each for each in render("site", values={"policy": policy}) if each["kind"] == "SitePolicy")


@pytest.mark.parametrize(
    ("written", "terms", "defaulted"),
    [
        ({"privacy": EXACT}, ("manual", 5), [APPROVAL, MIN_CASES]),
        ({"approval": "manual", "privacy": EXACT}, ("manual", 5), [MIN_CASES]),
        ({"approval": "automatic", "privacy": EXACT | {"minCases": 0}}, ("automatic", 0), []),
    ],
)
def test_the_chart_writes_out_the_defaults_and_names_them(written, terms, defaulted):
    policy = rendered(policy_of(written))
    assert (policy["spec"]["approval"], policy["spec"]["privacy"]["minCases"]) == terms
    assert policy["metadata"]["annotations"][naming.DEFAULTED].split() == defaulted


@pytest.mark.parametrize(
    ("policy", "lacking"),
    [
        (policy_of({}), ["a"]),
        (policy_of({"privacy": {"budget": {"epsilon": 8}, "exactResults": False}}), ["a"]),
        (policy_of({"privacy": BUDGET}, {}, {"privacy": {"exactResults": False}}), []),
        (policy_of({}, {"privacy": EXACT}, {"privacy": BUDGET}, {}), ["c"]),
        (policy_of({"privacy": EXACT}, {}, {"privacy": {"exactResults": False}}), ["b"]),
        (policy_of({}, {"samePatientsAs": "b"}, {"samePatientsAs": "c"}, {"privacy": BUDGET}), []),
        (policy_of({}, {"privacy": BUDGET, "samePatientsAs": "b"}, {}, {}), ["c"]),
        (policy_of({}, {"privacy": EXACT}, {"samePatientsAs": "a"}), ["b"]),
    ],
)
def test_the_chart_refuses_the_datasets_on_which_the_operator_would_start_no_job(policy, lacking):
    spec = SitePolicySpec.model_validate(policy)
    assert [each.name for each in spec.datasets if spec.for_dataset(each.name).privacy.lacks_choice] == lacking
    if not lacking:
        assert rendered(policy)
        return
    with pytest.raises(HelmError, match=f"the patients of {', '.join(lacking)} are") as refused:
        rendered(policy)
    for line, consequence in CHOICES.items():
        assert f"{line} {consequence}" in " ".join(str(refused.value).split())


@pytest.mark.parametrize(("own", "waits"), [({}, True), ({"approval": "automatic"}, False)])
def test_the_notes_explain_approving_unless_the_hospital_has_turned_it_off(own, waits):
    values = json.dumps({"policy": policy_of({"privacy": EXACT}, own)})
    command = ("install", "site", CHARTS["site"], "--dry-run=client", "--values", VALUES / "site/defaults.yaml")
    notes = run(*command, "--values", "-", given=values).partition("NOTES:")[2]
    assert ("Each job waits" in notes) == waits
