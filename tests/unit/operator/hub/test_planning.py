"""A FederatedJob and the sites of the federation become a plan."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.hub.planned_jobs import FEDERATION, job

from fedward_operator.hub.planning import UnresolvableError, code_of, given_fields, resolve
from fedward_protocol.bundle import MOST_NBYTES
from fedward_protocol.plan import Plan, Script


def plan_of(job, sites):
    """Plan a job in a federation with these sites, which have no labels."""
    return resolve(job, {site: {} for site in sites}, None, FEDERATION)


def test_the_plan_does_not_depend_on_the_order_of_sites():
    rounds = {"quorum": "50%", "deadline": "30m", "grace": "90s"}

    names = (["south", "east", "north"], ["north", "east", "south"])
    one, other = (plan_of(job(order, rounds), reversed(order)) for order in names)

    assert one.digest() == other.digest()
    assert one.sites == ("east", "north", "south")
    assert (one.rounds.quorum, one.rounds.deadline_s, one.rounds.grace_s) == (2, 1800, 90)
    assert Plan.parse(one.canonical()) == one


def test_a_selector_selects_the_sites_with_all_of_its_labels():
    small, austrian = {"size": "small"}, {"country": "at"}
    sites = {"a": small | austrian, "b": small, "c": {"size": "large"} | austrian}

    plan = resolve(job({"selector": {"matchLabels": {"size": "small", "country": "at"}}}), sites, None, FEDERATION)

    assert plan.sites == ("a",)


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [
        (job(["north", "soth"]), 'sites.names[1]: no FederatedSite is called "soth", did you mean "south"?'),
        (job({"selector": {"matchLabels": {"size": "huge"}}}), "sites.selector: selects no FederatedSite"),
        (job(["north", "south"], {"minSites": 3}), "rounds.minSites: asks for 3 sites, and there are 2"),
        (job(["north", "south"], {"quorum": 3}), "rounds.quorum: asks for 3 sites, and there are 2"),
        (
            job(["north", "south"], aggregation={"algorithm": "Krum"}),
            "aggregation: Krum as configured needs 5 updates a round, and the quorum is 2",
        ),
        (job(["north"], model={"bundle": {"configMap": "x"}}), 'model: the ConfigMap "x" was not found'),
        (
            job(["north"], {"patience": 3}, model={"script": {}}, image=f"trainer@sha256:{'0' * 64}"),
            "rounds.patience: needs spec.evaluation.metric: the metric of the training program that decides which "
            "model is better",
        ),
    ],
)
def test_an_impossible_job_is_refused_with_the_field_and_the_reason(wanted, expected):
    with pytest.raises(UnresolvableError) as error:
        plan_of(wanted, ["north", "south"])

    assert str(error.value) == f"spec.{expected}"


@pytest.mark.parametrize(("count", "problem"), [(2, "needs at least 3 sites"), (129, "supports 128 sites at most")])
def test_secure_aggregation_needs_3_to_128_sites(count, problem):
    names = [f"site-{number}" for number in range(count)]
    with pytest.raises(UnresolvableError, match=problem):
        plan_of(job(names, aggregation={"secure": True}), names)


def test_the_plan_contains_code_and_weights_because_hospitals_approve_its_digest():
    model = {"script": {"configMap": "code", "processes": 2}, "initial": {"job": "earlier"}}

    plan = resolve(job(["north"], model=model), {"north": {}}, {"train.py": "1"}, FEDERATION, "e" * 64)

    assert plan.model.script == Script(files={"train.py": "1"}, processes=2)
    assert plan.model.initial == "e" * 64


def test_code_must_fit_into_kubernetes_objects():
    with pytest.raises(UnresolvableError, match="holds no file"):
        code_of({})
    with pytest.raises(UnresolvableError, match="put the code into an image"):
        code_of({"train.py": "x" * (MOST_NBYTES + 1)})
    model = {"script": {"configMap": "code"}}
    with pytest.raises(UnresolvableError, match="put the code into an image"):
        resolve(job(["north"], model=model), {"north": {}}, {"train.py": '"' * 600_000}, FEDERATION)


NAMES = st.lists(st.from_regex(r"[a-z]{1,8}", fullmatch=True), min_size=1, max_size=20, unique=True)


@given(NAMES, st.integers(1, 30) | st.integers(1, 100).map(lambda share: f"{share}%"), st.integers(1, 25))
def test_a_quorum_is_reachable_and_never_below_what_the_job_asks_for(names, quorum, min_sites):
    try:
        plan = plan_of(job(names, {"quorum": quorum, "minSites": min_sites}), names)
    except UnresolvableError:
        assert min_sites > len(names) or (isinstance(quorum, int) and quorum > len(names))
        return

    assert min_sites <= plan.rounds.quorum <= len(plan.sites)
    if isinstance(quorum, int):
        assert plan.rounds.quorum >= quorum
    else:
        assert plan.rounds.quorum * 100 >= int(quorum[:-1]) * len(plan.sites)


def test_more_metrics_than_the_regions_need_are_refused():
    data = {"dataset": "brats", "regions": {f"organ{n}": [f"organ{n}"] for n in range(40)}}
    assert plan_of(job(["north"], data=data, evaluation={"maxMetrics": 83}), ["north"]).evaluation.most_metrics == 83
    with pytest.raises(UnresolvableError, match=r"maxMetrics.*lower it to 83"):
        plan_of(job(["north"], data=data, evaluation={"maxMetrics": 84}), ["north"])


def test_a_metric_that_selects_the_model_must_fit_the_limit_of_metrics():
    data = {"dataset": "brats", "regions": {f"organ{n}": [f"organ{n}"] for n in range(40)}}
    for evaluation in ({"metric": "dice_organ7"}, {"metric": "hd95"}, {"metric": "hd95_organ7", "maxMetrics": 83}):
        plan = plan_of(job(["north"], data=data, evaluation=evaluation), ["north"])
        assert plan.evaluation.metric == evaluation["metric"]
    with pytest.raises(UnresolvableError, match=r"hd95_organ7 is not among the 64 .* evaluation\.maxMetrics to 83"):
        plan_of(job(["north"], data=data, evaluation={"metric": "hd95_organ7"}), ["north"])


@pytest.mark.parametrize(
    "rule", [{"secure": True}, {"serverMomentum": 0.6}, {"serverLearningRate": 1.5}, {"algorithm": "FedAvgM"}]
)
def test_the_partial_sections_of_an_automatic_job_stay_as_given(rule):
    model = {"auto": {}, "network": {"args": {"logit_scale": 4}}}

    fields = given_fields(job(["north"], model=model, aggregation=rule).spec)

    assert (fields["model"], fields["aggregation"]) == (model, rule)


@pytest.mark.parametrize(("model", "field"), [({"network": {}}, "serverMomentum"), ({"auto": {}}, "trim")])
def test_other_fields_need_their_algorithm(model, field):
    with pytest.raises(ValueError, match=f"aggregation.FedAvg.{field}"):
        job(["north"], model=model, aggregation={field: 0.3})
