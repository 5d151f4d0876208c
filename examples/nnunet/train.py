# Train nnU-Net across sites: one site's data decide the plans, then every site runs nnU-Net's own trainer.
#
#   pip install nnunetv2
#   python examples/made_up_data.py volumes data/volumes
#   python examples/nnunet/plan.py data/volumes/north
#   fedward run examples/nnunet/train.py --site north=data/volumes/north --site south=data/volumes/south \
#     --set training.localSteps=250 --set evaluation.metric=dice --out out/nnunet
#
# To continue from a checkpoint, give it to plan.py instead of the data, and add --set model.initial.file=CHECKPOINT.
#
# Then predict with nnU-Net alone. It takes scans that are named like case_0000.nii.gz.
#
#   python examples/nnunet/export.py out/nnunet out/nnunet-results
#   nnUNet_results=out/nnunet-results nnUNetv2_predict -d 1 -c 3d_fullres -f all -i scans -o labels -device cpu

import json
import os

import numpy as np
import torch
from nnunetv2.experiment_planning.plan_and_preprocess_api import preprocess
from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer
from nnunetv2.utilities.plans_handling.plans_handler import PlansManager
from plan import CONFIGURATION, NAME, prepare
from plans import DESCRIPTION, PLANS

import fedward

# On a GPU nnU-Net calls torch.compile, which needs a C compiler; the trainer image has none.
os.environ.setdefault("nnUNet_compile", "false")


def build_network():
    plans = PlansManager(PLANS)
    return nnUNetTrainer.build_network_architecture(
        plans,
        plans.get_configuration(CONFIGURATION),
        len(DESCRIPTION["channel_names"]),
        plans.get_label_manager(DESCRIPTION).num_segmentation_heads,
    )


def build_trainer(data, folder):
    """Preprocess the site's data by the common plans, and return nnU-Net's trainer for them."""
    description = prepare(data, folder)
    if description["labels"] != DESCRIPTION["labels"]:
        raise ValueError(f"the plans are for the labels {DESCRIPTION['labels']}; name and number the site's alike")
    (folder / "preprocessed" / NAME / "nnUNetPlans.json").write_text(json.dumps(PLANS))
    preprocess([1], configurations=[CONFIGURATION], num_processes=[2])
    device = torch.device("cuda" if torch.cuda.is_available() else "cpu")
    trainer = nnUNetTrainer(PLANS | {"continue_training": False}, CONFIGURATION, 0, description, device)
    trainer.initialize()
    trainer.dataloader_train, trainer.dataloader_val = trainer.get_dataloaders()
    return trainer


@torch.no_grad()
def evaluate(trainer, steps):
    """Return the mean Dice over patches of the held-out cases, as nnU-Net does while it trains."""
    trainer.network.eval()
    found = [trainer.validation_step(next(trainer.dataloader_val)) for _ in range(steps)]
    true, false, missed = (np.sum([each[name] for each in found], 0) for name in ("tp_hard", "fp_hard", "fn_hard"))
    return float(np.nanmean(2 * true / (2 * true + false + missed)))


def main():
    federation = fedward.connect(build_network())
    trainer = build_trainer(federation.data, fedward.job().state / "nnunet")
    training, validation = trainer.do_split()
    federation.training_cases = len(training)
    federation.validation_cases = len(validation)
    for task in federation:
        task.load(trainer.network)
        dice = evaluate(trainer, steps=max(1, task.steps // 5))
        trainer.network.train()
        for group in trainer.optimizer.param_groups:
            group["lr"] = task.learning_rate
        for step in range(task.steps):
            if task.stopped:
                break
            loss = trainer.train_step(next(trainer.dataloader_train))["loss"]
            task.progress((step + 1) / task.steps, loss=float(loss))
        task.submit(trainer.network, samples=len(training), metrics={"dice": dice})


if __name__ == "__main__":
    main()
