"""A bundle's folder, read as a ConfigMap would hold it."""

import json

import pytest

from fedward_protocol.bundle import path_in_bundle, read_bundle
from fedward_protocol.reasons import RefusedError


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def test_bundle_files_are_restored_to_their_folders(tmp_path):
    files = {"configs/train.yaml": "a: 1", "configs/logging.conf": "", "scripts/nets/unet.py": "x = 1"}
    others = ("models/model.pt", "LICENSE", "docs/README.md", "configs/._train.yaml", "scripts/nets/._unet.py")

    read = read_bundle(write(tmp_path, files | dict.fromkeys(others, "0")))

    assert sorted(read) == ["logging.conf", "nets.unet.py", "train.yaml"]
    assert {str(path_in_bundle(key)): text for key, text in read.items()} == files


def test_lists_of_cases_are_left_out(tmp_path):
    cases = json.dumps({"training": [{"image": "Jane_Doe.nii.gz"}]})
    stages = json.dumps({"stages": [{"lr": 1}], "trainer": {"_target_": "SupervisedTrainer"}})

    assert list(read_bundle(write(tmp_path, {"configs/folds.json": cases, "configs/train.json": stages}))) == [
        "train.json"
    ]


@pytest.mark.parametrize(
    ("files", "message"),
    [({"train.py": ""}, "configs/ has no configuration"), ({"configs/train.json": "1" * 2_000_000}, "into an image")],
)
def test_a_folder_without_a_usable_bundle_is_refused(tmp_path, files, message):
    with pytest.raises(RefusedError, match=message):
        read_bundle(write(tmp_path, files))
