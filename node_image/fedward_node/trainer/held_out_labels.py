"""Judge the classes of validation and test cases again, by the scores of the final model.

The check of labels uses an early model, because a later one has learnt wrong training labels by heart. No model has
learnt the held-out labels, so the best one is their best judge. Nothing that is sent to the hub changes here.
Masks keep their findings, because a good Dice does not rule out a shifted or mirrored mask.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

import numpy as np

from fedward.scores import CaseScores
from fedward_protocol.classifier import classes_of, scored_classes, weights_by_target
from fedward_protocol.decision import predicted_class
from fedward_protocol.label_check.doubts import class_note
from fedward_protocol.label_check.evidence import label_names
from fedward_protocol.label_check.findings import Findings
from fedward_protocol.plan import Plan


def revised(findings: Findings, splits: Mapping[str, CaseScores], plan: Plan) -> Findings:
    """Return the findings with the final model's judgement of the cases that it has scored in `splits`."""
    cases = list(findings.cases)
    is_revised = False
    for split, scores in splits.items():
        rows = {case: row for row, case in enumerate(scores.cases)}
        of_classes = defaultdict(list)
        for row, doubt, note in _class_doubts(scores, plan):
            of_classes[row].append((bool(note), doubt, note))
        for place, case in enumerate(cases):
            if case.split != split or case.case not in rows:
                continue
            if judged := of_classes[rows[case.case]]:
                _, doubt, note = max(judged)
                cases[place] = case.model_copy(update={"doubt": round(doubt, 4), "note": note})
                is_revised = True
    if not is_revised:
        return findings
    cases.sort(key=lambda case: -case.doubt)
    return findings.model_copy(update={"cases": tuple(cases), "is_revised": True})


def _class_doubts(scores: CaseScores, plan: Plan) -> Iterator[tuple[int, float, str]]:
    """Yield the case's row, the doubt and the note for each known class of each case."""
    if scores.thresholds is None or not scores.probabilities:
        return
    scored = scored_classes(plan.data.targets or ())
    columns = np.reshape(scores.probabilities, (len(scores.cases), -1))
    predictions = scores.predictions()
    weights = weights_by_target(plan.data)
    all_names = iter(label_names(plan))
    names = [[next(all_names) for _ in classes] for classes in classes_of(plan.data)]
    for each in scored:
        own_names = names[each.target]
        probabilities = columns[:, [other.target == each.target for other in scored]]
        if is_binary := len(own_names) == 2:
            probabilities = np.column_stack([1 - probabilities, probabilities])
        known = predictions[each.key]
        for row, is_positive in zip(known.patients, known.is_positive, strict=True):
            if not (is_positive or is_binary):
                continue
            given = each.position if is_positive else 0
            note = ""
            if predicted_class(probabilities[row], scores.thresholds[each.key], weights.get(each.target)) != given:
                note = class_note(own_names[given], dict(zip(own_names, probabilities[row], strict=True)))
            yield int(row), 1 - float(probabilities[row, given]), note
