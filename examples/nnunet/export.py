# Writes the model of a run as the folder that nnU-Net's own commands predict with. See train.py.
#
# Arguments: the run's folder, and the folder to use as nnUNet_results.

import json
import runpy
import sys
from pathlib import Path

import torch
from plan import CONFIGURATION, NAME
from safetensors.torch import load_file

TRAINER = "nnUNetTrainer"


def main():
    run, results = map(Path, sys.argv[1:])
    trained_with = runpy.run_path(str(run / "program" / "plans.py"))  # plan.py may have written others since
    plans = trained_with["PLANS"]
    folder = results / NAME / f"{TRAINER}__{plans['plans_name']}__{CONFIGURATION}"
    (folder / "fold_all").mkdir(parents=True, exist_ok=True)
    (folder / "plans.json").write_text(json.dumps(plans, indent=2))
    (folder / "dataset.json").write_text(json.dumps(trained_with["DESCRIPTION"], indent=2))
    checkpoint = {
        "network_weights": load_file(run / "model.safetensors"),
        "trainer_name": TRAINER,
        "init_args": {"configuration": CONFIGURATION, "plans": plans, "dataset_json": trained_with["DESCRIPTION"]},
        # nnU-Net's default trainer mirrors along every axis.
        "inference_allowed_mirroring_axes": tuple(range(len(plans["configurations"][CONFIGURATION]["patch_size"]))),
    }
    torch.save(checkpoint, folder / "fold_all" / "checkpoint_final.pth")


if __name__ == "__main__":
    main()
