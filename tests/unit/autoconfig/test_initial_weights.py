"""A job names the outputs, channels and classes of the model that it starts from, and says what it cannot keep."""

import re

import numpy as np
import pytest
import yaml
from scipy.special import softmax
from tests.unit.autoconfig.classification import factories as classifiers
from tests.unit.autoconfig.factories import channel, job_spec, named, plan_for, site

from fedward.initial import load_initial
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_imaging.classification import exact_fit
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.numbering import Numbering, compare_numberings
from fedward_operator.hub.planning import UnresolvableError, configured, given_fields, resolve
from fedward_operator.hub.substitutes import check_substitutes
from fedward_protocol.classifier import logit_counts
from fedward_protocol.linear_head import BIAS, WEIGHT
from fedward_protocol.plan import Model, Script
from fedward_protocol.tensors import write_tensors

ORGANS = site(labels=("liver", "kidney"), channels=("t1n", "t2w"))
DIGEST = "0" * 64


def continued(earlier, *sites, names=None, **given):
    """Return the plan and the warnings of an automatic job that starts from weights. `earlier` is their plan."""
    statistics = dict(zip(names, sites, strict=True)) if names else named(sites)
    spec = job_spec(sites, **given) | {"sites": {"names": list(statistics)}}
    initial = {"persistentVolumeClaim": {"claimName": "models", "path": "model.pt"}, "sha256": DIGEST}
    spec["model"] = spec.get("model", {}) | {"auto": {"effort": "quick"}, "initial": initial}
    metadata = {"name": "second", "namespace": "research", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    asked = FederatedJob.model_validate(document)
    model = earlier and EarlierModel(earlier)
    job, _ = configured(asked, statistics, has_gpu=False, earlier=model)
    labels = {name: {} for name in statistics}
    plan = resolve(job, labels, None, "example.org", DIGEST, earlier.lineage if earlier else ())
    check_substitutes(given_fields(asked.spec), plan, model)
    return plan, "\n".join(map(str, cautions(given_fields(asked.spec), plan, model, sites)))


@pytest.mark.parametrize("labels", [("kidney", "liver"), ("liver",), ("liver", "renal"), ("Liver", "cyst", "spleen")])
def test_the_earlier_outputs_are_named_whatever_the_labels_are(labels):
    plan, warnings = continued(plan_for(ORGANS), site(labels=labels, channels=("t1n", "t2w")))

    assert plan.training.initial_outputs == ("background", "kidney", "liver")
    assert ("also segments kidney," in warnings) == ("kidney" not in labels)


def test_the_advice_for_a_renamed_label_removes_the_warning():
    renamed = site(labels=("liver", "renal"), channels=("t1n", "t2w"))
    assert "initialOutputs to [background, renal, liver]" in continued(plan_for(ORGANS), renamed)[1]

    training = {"initialOutputs": ["background", "renal", "liver"]}
    assert "renal" not in continued(plan_for(ORGANS), renamed, training=training)[1]


def test_a_single_region_keeps_its_weights_under_another_name():
    plan, warnings = continued(plan_for(site(labels=("lesion",))), site(labels=("tumour",)))

    assert plan.training.initial_outputs is None
    assert "data.regions" in warnings


OUTPUTS = {"training": {"initialOutputs": ["background", "liver", "kidney"]}}
CHANNELS = {"data": {"modalities": ["t2w", "t1n"]}}


@pytest.mark.parametrize(
    ("given", "missing"),
    [(CHANNELS, r"training\.initialOutputs, such as \[background, liver, kidney\]"), (OUTPUTS, r"data\.modalities")],
)
def test_weights_from_elsewhere_are_refused_until_their_outputs_and_channels_are_named(given, missing):
    with pytest.raises(UnresolvableError, match=missing) as refused:
        continued(None, ORGANS, **given)
    assert len(refused.value.findings) == 1

    plan, _ = continued(None, ORGANS, **OUTPUTS, **CHANNELS)
    assert plan.data.modalities == ("t2w", "t1n")


def test_weights_from_elsewhere_with_one_region_and_one_channel_need_no_names():
    plan, _ = continued(None, site(labels=("lesion",), channels=("t2w",)))
    assert plan.model.initial == DIGEST


def test_a_classifier_from_elsewhere_is_refused_until_its_classes_are_named():
    model = {"network": {"name": "MobileNetV3"}}
    with pytest.raises(UnresolvableError, match=r"training\.initialTargets") as refused:
        continued(None, classifiers.hospital(*"ab"), model=model, data=targets(*"ab"))

    example = yaml.safe_load(re.search("such as (.*) if they", str(refused.value))[1])
    plan, _ = continued(
        None, classifiers.hospital(*"ab"), model=model, data=targets(*"ab"), training={"initialTargets": example}
    )
    assert plan.training.initial_targets[0].classes == ("a", "b")


def test_a_channel_keeps_its_weights_and_its_window_beside_a_new_one():
    earlier = plan_for(site(channels=(channel("ct", hounsfield=True, lower=-100, upper=200),)))
    later = site(channels=(channel("pet"), channel("ct", hounsfield=True, lower=-900, upper=900)))

    plan, warnings = continued(earlier, later, data={"modalities": ["pet", "ct"]})

    assert plan.training.initial_channels == ("ct",)
    assert plan.training.normalization[1] == earlier.training.normalization[0]
    assert "must first adapt" not in warnings


def class_folders(*classes):
    return classifiers.hospital(*classes).model_copy(update={"format": "folders", "cases": 10 * len(classes)})


@pytest.mark.parametrize(
    ("one", "other", "differs"),
    [
        (ORGANS, site(channels=("t2w", "t1n"), labels=("liver",)), True),
        (ORGANS, site(channels=("t1n", "t2w"), labels=("liver",)), False),
        (ORGANS, site(channels=("t1n", "t2w"), labels=("Kidney", "liver")), True),
        (class_folders(*"abc"), class_folders(*"bc"), True),
        (class_folders(*"abc"), class_folders(*"ba"), False),
    ],
)
def test_the_hub_finds_a_programs_channels_labels_or_classes_in_another_order(one, other, differs):
    plan = plan_for(ORGANS).model_copy(update={"model": Model(script=Script(files={"train.py": "pass"}))})
    numberings = {"north": Numbering.of_statistics(one), "south": Numbering.of_statistics(other)}

    assert any(compare_numberings(plan, numberings)) == differs


def targets(*classes):
    return {"targets": [{"name": "diagnosis", "classes": classes}]}


def test_a_linear_head_is_not_trained_without_the_sites_that_it_would_forget():
    hospital = classifiers.hospital()
    earlier = classifiers.plan_for(hospital)

    with pytest.raises(UnresolvableError, match="learnt at north"):
        continued(earlier, hospital, names=["west"])

    assert continued(earlier, hospital, hospital, names=["north", "west"])[0].rounds.count
    assert continued(earlier, hospital, names=["west"], rounds={"count": 0})[0].sites == ("west",)


def probabilities(tensors, classes):
    logits = tensors[WEIGHT] @ [0.3, -1, 2, 0.5] + tensors[BIAS]
    return dict(zip(classes, softmax([0, *logits] if len(classes) == 2 else logits), strict=True))


@pytest.mark.parametrize(
    ("before", "after"),
    [("ab", "ba"), ("abc", "cab"), ("ab", "cba"), ("abc", "ca"), ("abc", "bcd")],
)
def test_classes_keep_their_odds_if_others_are_added_dropped_or_reordered(tmp_path, before, after):
    hospital = classifiers.hospital(*"abcd")
    earlier = classifiers.plan_for(hospital, data=targets(*before))
    plan, _ = continued(earlier, hospital, data=targets(*after))
    trained, first = (exact_fit.first_tensors(4, *logit_counts(each.data)) for each in (earlier, plan))
    random = np.random.default_rng(0)
    for name in (WEIGHT, BIAS):
        trained[name][...] = random.normal(size=trained[name].shape)
    write_tensors(tmp_path / "model.safetensors", trained)

    assert load_initial(first, tmp_path / "model.safetensors", plan.model_dump(mode="json", by_alias=True)) == []

    old, new = probabilities(trained, before), probabilities(first, after)
    one, other, *_ = sorted(set(before) & set(after))
    assert new[one] / new[other] == pytest.approx(old[one] / old[other], rel=1e-4)
    assert max(new, key=new.get) in before


def test_a_class_that_is_mapped_to_a_new_name_is_trained_under_that_name():
    earlier = classifiers.plan_for(classifiers.hospital(*"abc"))

    plan, warnings = continued(
        earlier, classifiers.hospital(*"abz"), training={"initialTargets": targets(*"azb")["targets"]}
    )

    assert plan.data.targets[0].classes == ("a", "z", "b")
    assert "drops" not in warnings
