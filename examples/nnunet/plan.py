# Lets nnU-Net plan the network from one site's data, for all sites: writes plans.py beside this file. See train.py.
#
# To continue from a checkpoint of nnU-Net, name that file instead of the data. Its weights suit only its own plans.

import json
import os
import sys
import tempfile
from pathlib import Path

NAME = "Dataset001_Organ"
CONFIGURATION = "3d_fullres"


def prepare(data, folder):
    """Let nnU-Net find a dataset in the layout of the Medical Segmentation Decathlon, and return its description."""
    for kind in ("raw", "preprocessed", "results"):
        os.environ[f"nnUNet_{kind}"] = str(folder / kind)
        (folder / kind / NAME).mkdir(parents=True, exist_ok=True)
    found = json.loads((data / "dataset.json").read_text())
    cases = {
        Path(case["image"]).name.removesuffix(".nii.gz"): {
            "images": [str((data / case["image"]).resolve())],
            "label": str((data / case["label"]).resolve()),
        }
        for case in found["training"]
    }
    description = {
        "channel_names": found["modality"],
        "labels": {name: int(value) for value, name in found["labels"].items()},
        "file_ending": ".nii.gz",
        "numTraining": len(cases),
        "dataset": cases,
    }
    for kind in ("raw", "preprocessed"):
        (folder / kind / NAME / "dataset.json").write_text(json.dumps(description))
    return description


def plan_anew(data):
    with tempfile.TemporaryDirectory() as name:
        description = prepare(data, Path(name))
        from nnunetv2.experiment_planning.plan_and_preprocess_api import extract_fingerprints, plan_experiments

        extract_fingerprints([1], num_processes=2)
        plan_experiments([1])
        return json.loads(Path(name, "preprocessed", NAME, "nnUNetPlans.json").read_text()), description


def read_plans(checkpoint):
    """Return the plans and the description with which a checkpoint was trained. Loading it can run its code."""
    import torch

    arguments = torch.load(checkpoint, map_location="cpu", weights_only=False)["init_args"]
    if arguments["configuration"] != CONFIGURATION:
        sys.exit(f"set CONFIGURATION in plan.py to {arguments['configuration']}, as in the checkpoint")
    return arguments["plans"] | {"dataset_name": NAME, "plans_name": "nnUNetPlans"}, arguments["dataset_json"]


def main():
    source = Path(sys.argv[1])
    plans, description = read_plans(source) if source.is_file() else plan_anew(source)
    description.pop("dataset", None)  # names of cases do not leave the site
    text = f"PLANS = {plans!r}\nDESCRIPTION = {description!r}\n"
    Path(__file__).with_name("plans.py").write_text(text)


if __name__ == "__main__":
    main()
