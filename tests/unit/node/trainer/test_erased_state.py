"""What a trainer's state keeps of a patient who has left."""

import pickle

import pytest

from fedward.scores import CaseScores
from fedward_node.trainer.erasure import copies_at_rest
from fedward_protocol.datasets.cohort import Cohort, Member, pseudonym
from fedward_protocol.datasets.erasure import Selection

KEY = b"k" * 32
PARTS = {"Ann": "validation", "Bob": "training"}
COHORT = Cohort(members=tuple(Member(pseudonym(KEY, name), pseudonym(KEY, name), part) for name, part in PARTS.items()))


@pytest.mark.parametrize(("leaving", "kept"), [("Ann", set()), ("Bob", {"round.pt", "scores.json"})])
def test_checkpoints_pictures_and_damaged_scores_go_with_a_patient(tmp_path, leaving, kept):
    scores = CaseScores(["Ann"], ["Ann"], {"dice": [0.5]}).to_json()
    files = {
        "program/round.pt": pickle.dumps({"scores": scores}),
        "plan/alone/program/scores.json": scores.encode(),
        "scores/job/model.validation.json.gz.tmp": b"\x1f\x8b cut short",
    }
    others = ("label-check/cases.json", "labels.html", "program/features.db", "program/local-00001.safetensors")
    for name, content in (files | dict.fromkeys(others, b"")).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)

    for copy in list(copies_at_rest(tmp_path, Selection(KEY, COHORT, {pseudonym(KEY, leaving)}))):
        copy.erase()

    assert {path.name for path in tmp_path.rglob("*.*")} == {"local-00001.safetensors", *kept}
