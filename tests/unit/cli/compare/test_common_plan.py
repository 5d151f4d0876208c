"""A variant follows the plan with which its comparison has begun, and its further changes are named."""

from copy import deepcopy
from dataclasses import replace

import pytest
from tests.unit.cli import runs
from tests.unit.cli.compare.factories import plan_of, write_site

from fedward_cli.folders.run import Folder, plan_fields
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.overrides import apply_overrides
from fedward_cli.local.attempts import begin
from fedward_cli.local.compare.further_changes import further_changes
from fedward_cli.local.compare.trainings import Design
from fedward_cli.local.compare.variants import choose_variants, parse_variants
from fedward_cli.local.request import Request
from fedward_cli.report.paired.scores import Trained

OTHER_RULES = (
    "training.optimizer.lr=0.00123",
    "training.localSteps=7",
    "training.localEpochs=1",
    "rounds.count=19",
    "aggregation={algorithm: FedAvgM, serverMomentum: 0.37, serverLearningRate: 1.23}",
)
"""What the rules of another release might have chosen."""


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for name in ("north", "south", "east"):
        write_site(root / name, ["t1"], patients=5)
    return root


class Study:
    """A comparison whose trainings begin, but never train."""

    def __init__(self, sites, out, *options, settings=()):
        job = Request(sites, (), test_fraction=0.2, overrides=settings).job()
        variants = choose_variants(None, parse_variants(options), ())
        self.design = Design(job, out, lambda: plan_of(job), variants=variants)
        self.trainings = {(each.variant.name, each.seed): each for each in self.design.trainings(variants, 2)}

    def begin(self, name, seed=0, chosen=()):
        training = self.trainings[name, seed]
        job = configure_job(self.design.job_to_run(training, print), print, training.folder)
        if chosen:
            spec = deepcopy(job.configuration.spec)
            apply_overrides({"spec": spec}, chosen, training.folder)
            job = replace(job.with_spec(spec), configuration=job.configuration.model_copy(update={"spec": spec}))
        Folder(training.folder).make()
        return begin(Folder(training.folder), job).plan

    def by_itself(self, name):
        return plan_of(self.design.job_of(self.trainings[name, 0]))

    def notes(self):
        begun = [each for each in self.trainings.values() if each.folder.exists()]
        trained = [Trained(each.folder, runs.result(seed=each.seed), each.variant.name) for each in begun]
        return list(further_changes([each.variant for each in begun], trained))


def differences(first, second):
    before, after = plan_fields(first), plan_fields(second)
    return {name for name in before | after if before.get(name) != after.get(name)} - {"job.uid"}


@pytest.mark.parametrize("setting", ["training.optimizer.weightDecay=0.123", "transport.encoding=fp16"])
def test_a_variant_changes_only_its_field_of_the_begun_plan_and_resumes(sites, tmp_path, setting):
    study = Study(sites, tmp_path, f"new:{setting}")
    reference = study.begin("federated", chosen=OTHER_RULES)

    variant = study.begin("new")

    assert differences(reference, variant) == {setting.partition("=")[0]}
    assert study.notes() == []
    assert (study.begin("federated"), study.begin("new")) == (reference, variant)


@pytest.mark.parametrize(
    ("setting", "fitted", "kept"),
    [
        ("training.optimizer.name=SGD", {"training.optimizer.lr"}, "rounds.count"),
        ("training.localEpochs=2", {"rounds.count", "training.localSteps"}, "training.optimizer.lr"),
        ("aggregation.algorithm=FedAdam", {"aggregation.serverLearningRate"}, "training.optimizer.lr"),
    ],
)
def test_what_depends_on_a_variants_field_fits_it_and_is_named(sites, tmp_path, setting, fitted, kept):
    study = Study(sites, tmp_path, f"new:{setting}")
    reference = study.begin("federated", chosen=OTHER_RULES)

    variant = study.begin("new")

    assert not fitted & differences(variant, study.by_itself("new"))
    assert kept not in differences(variant, reference)
    (note,) = study.notes()
    assert all(field in note for field in fitted)
    assert setting.partition("=")[0] not in note


@pytest.mark.parametrize("setting", ["training.differentialPrivacy.noiseMultiplier=1", "model.auto.effort=full"])
def test_another_recipe_takes_nothing_from_the_reference(sites, tmp_path, setting):
    study = Study(sites, tmp_path, f"new:{setting}")
    study.begin("federated", chosen=OTHER_RULES)
    assert not differences(study.begin("new"), study.by_itself("new"))


def test_a_secure_variant_keeps_the_momentum_and_gets_the_cap_of_its_sum(sites, tmp_path):
    study = Study(sites, tmp_path, "secure:aggregation.secure=true")
    reference = study.begin("federated", chosen=OTHER_RULES)

    variant = study.begin("secure")

    assert differences(reference, variant) - {"training.weightCap", "rounds.quorum"} == {"aggregation.secure"}
    assert variant.training.weight_cap == study.by_itself("secure").training.weight_cap


def test_a_further_seed_repeats_the_plan_of_the_first(sites, tmp_path):
    study = Study(sites, tmp_path)
    assert differences(study.begin("pooled", chosen=OTHER_RULES), study.begin("pooled", seed=1)) == {"seed"}


def test_a_site_alone_gets_the_recipe_of_a_job_of_its_own(sites, tmp_path):
    study = Study(sites, tmp_path, settings=["aggregation.secure=true"])
    study.begin("federated", chosen=OTHER_RULES[:1])
    own = plan_of(Request(None, {"north": sites / "north"}, test_fraction=0.2).job())

    assert differences(study.begin("alone-north"), own) == {"sites", "evaluation.externalSites", "data.splitSeed"}
    assert "training.optimizer.lr" in study.notes()[0]


def test_fedprox_has_no_momentum_and_differs_from_fedavg_only_in_its_term(sites, tmp_path):
    study = Study(sites, tmp_path, "prox:training.proximal=0.01", "plain:aggregation.algorithm=FedAvg")
    study.begin("federated", chosen=OTHER_RULES)

    assert differences(study.begin("prox"), study.begin("plain")) == {"training.proximal"}
    assert "--only plain,prox" in study.notes()[0]
