"""Classes are compared with a model whose logits are given."""

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.unit.imaging.classification.factories import classifier_plan

from fedward_imaging.classification.label_check import check_classes
from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.datasets.views import Example

pytestmark = pytest.mark.torch

TRUTH = np.arange(60) % 3
LOGITS = 4 * np.eye(3)[TRUTH] + np.random.default_rng(0).normal(size=(60, 3))


def check(classes, logits, names=("a", "b", "c"), tests=0, split="validation", min_cases=0):
    plan = classifier_plan([{"name": "kind", "classes": names}])
    cases = [
        Listed(None, None, str(n), "test" if n < tests else split, Example(None, str(n), (int(own),), logits[n]))
        for n, own in enumerate(classes)
    ]
    return check_classes(lambda each: each.kept, plan, cases, min_cases)


def test_one_wrong_class_is_the_most_doubtful_and_accuses_no_site():
    doubts, evidence = check(np.where(np.arange(60) == 7, 0, TRUTH), LOGITS)
    assert max(doubts, key=lambda each: each.value) is doubts[7]
    assert "is a, but the model gives b" in doubts[7].note
    assert evidence.cause is None


def test_two_swapped_classes_of_three_are_named():
    _, evidence = check(2 - TRUTH, LOGITS)
    assert (evidence.cause, evidence.swapped) == ("LabelsSwapped", ("a", "c"))


def test_training_cases_can_accuse_a_site_but_not_clear_it():
    assert check(2 - TRUTH, LOGITS, split="training")[1].cause == "LabelsSwapped"
    assert check(TRUTH, LOGITS, split="training")[1].agreement is None


def test_the_agreement_follows_from_the_auc_without_the_test_patients():
    logits = LOGITS[:, 1:2].round()
    _, evidence = check(TRUTH > 0, logits, ("a", "b"), tests=10)
    assert evidence.agreement.mean == pytest.approx(2 * roc_auc_score(TRUTH[10:] > 0, logits[10:, 0]) - 1)


def test_a_rare_class_does_not_keep_the_swap_of_two_common_ones_at_the_site():
    is_kept = (TRUTH != 1) | (np.arange(60) < 12)
    _, evidence = check(2 - TRUTH[is_kept], LOGITS[is_kept], min_cases=5)
    assert (evidence.swapped, evidence.cause_patients, evidence.agreement.patients) == (("a", "c"), 20, 20)


def test_a_model_that_is_merely_unsure_does_not_disagree():
    doubts, evidence = check([0, 0], np.log([[0.05, 0.49, 0.46], [0.05, 0.9, 0.05]]))
    assert [bool(each.note) for each in doubts] == [False, True]
    assert evidence.is_of_classes, "or the lower limit for masks would decide which doubts are firm"
