"""A Lightning script with a seed in a data hook, a moving average, a one-cycle schedule and its own checkpoints."""

import copy
import importlib
import signal

import torch
from script_parts import (
    FOLDER,
    OPTIONS,
    PLAIN,
    add_buffers,
    connect,
    network,
    pause_if_asked,
    record,
    rows,
    save,
    set_in_start_hook,
)
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader

import fedward

pl = importlib.import_module(OPTIONS.get("package", "lightning.pytorch"))


class Model(pl.LightningModule):
    def __init__(self):
        super().__init__()
        self.network = network()
        add_buffers(self)
        self.automatic_optimization = not OPTIONS.get("manual")
        self.outside = [copy.deepcopy(self.network).eval()]
        self.network[0].requires_grad_(not OPTIONS.get("frozen"))

    def setup(self, stage):
        if OPTIONS.get("weights_in_hook") and stage == "fit":
            torch.nn.init.zeros_(self.network[0].weight)
        if OPTIONS.get("part_in_hook") and stage == "fit":
            self.network[0] = torch.nn.Linear(3, 8)
        if OPTIONS.get("buffer") == "setup" and not PLAIN:
            self.class_weight = torch.tensor([9.0])
        if OPTIONS.get("compiles") == "part" and stage == "fit":
            self.network = torch.compile(self.network, backend="eager")

    def on_train_start(self):
        set_in_start_hook(self)

    def training_step(self, batch):
        pause_if_asked()
        record("rates", self.trainer.optimizers[0].param_groups[0]["lr"])
        record("batches", batch["labels"].tolist())
        loss = torch.nn.functional.mse_loss(self.network(batch["x"]), batch["labels"])
        if OPTIONS.get("manual"):
            self.optimizers().zero_grad()
            self.manual_backward(loss)
            self.optimizers().step()
            self.lr_schedulers().step()
        self.trainer.should_stop |= bool(OPTIONS.get("stops"))
        return loss

    def on_validation_start(self):
        if OPTIONS.get("swaps_weights"):
            self.network[0].weight.data *= 2

    def on_validation_end(self):
        if OPTIONS.get("swaps_weights"):
            self.network[0].weight.data /= 2

    def validation_step(self, batch):
        scored = self.outside[0] if OPTIONS.get("scores_copy") else self.network
        self.log("loss", torch.nn.functional.mse_loss(scored(batch["x"]), batch["labels"]), batch_size=len(batch["x"]))

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters(), 0.05)
        if "after_warm_up" in OPTIONS:
            cosine = lr_scheduler.CosineAnnealingLR(optimizer, OPTIONS["after_warm_up"])
            parts = [lr_scheduler.LinearLR(optimizer, 0.1, total_iters=3), cosine]
            return [optimizer], [lr_scheduler.SequentialLR(optimizer, parts, [3])]
        if "monai_epochs" in OPTIONS:
            from monai.optimizers import WarmupCosineSchedule

            return [optimizer], [WarmupCosineSchedule(optimizer, 1, OPTIONS["monai_epochs"])]
        if "schedule_epochs" in OPTIONS:
            return [optimizer], [lr_scheduler.CosineAnnealingLR(optimizer, OPTIONS["schedule_epochs"])]
        if OPTIONS.get("two_schedulers"):
            warm_up = {"scheduler": lr_scheduler.LinearLR(optimizer, 0.1, total_iters=9), "interval": "step"}
            return [optimizer], [warm_up, lr_scheduler.ExponentialLR(optimizer, 0.8)]
        schedule = lr_scheduler.OneCycleLR(optimizer, 0.05, self.trainer.estimated_stepping_batches)
        return [optimizer], [{"scheduler": schedule, "interval": "step"}]

    def configure_callbacks(self):
        # Lightning 2.4 has no moving average.
        return [pl.callbacks.EMAWeightAveraging(decay=0.9)] if hasattr(pl.callbacks, "EMAWeightAveraging") else []


class Data(pl.LightningDataModule):
    def prepare_data(self):
        pl.seed_everything(0)

    def setup(self, stage):
        record("stages", stage)
        if stage == "fit":
            self.training, self.validation = rows("training"), rows("validation")
            self.generator = torch.Generator().manual_seed(1) if OPTIONS.get("generator") else None
        if stage == "test":
            self.test = rows("test")

    def train_dataloader(self):
        return DataLoader(self.training, batch_size=2, shuffle=True, generator=self.generator)

    def val_dataloader(self):
        return DataLoader(self.validation, batch_size=2, generator=self.generator)

    def test_dataloader(self):
        return DataLoader(self.test, batch_size=2)


def main():
    torch.manual_seed(0)
    model, data = Model(), Data()
    callbacks = [pl.callbacks.ModelCheckpoint(FOLDER / ("plain" if PLAIN else "own"), monitor="loss", save_top_k=-1)]
    if OPTIONS.get("early_stopping"):
        callbacks.append(pl.callbacks.EarlyStopping("loss", min_delta=100, patience=1))
    options = {"accelerator": "cpu", "devices": 1, "accumulate_grad_batches": 1 if OPTIONS.get("manual") else 2}
    options |= {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
    options |= OPTIONS.get("trainer", {})
    if PLAIN:
        save(model, "0")
        epochs, steps = PLAIN
        pl.Trainer(max_epochs=epochs or -1, max_steps=steps or -1, callbacks=callbacks, **options).fit(model, data)
        save(model, "plain")
        return
    if OPTIONS.get("compiles") == "all":
        model = torch.compile(model, backend="eager")
    federation = connect(model)
    if OPTIONS.get("uncounted"):
        federation.training_cases = 0
    test = None if OPTIONS.get("no_test") else data.test_dataloader
    if "test_module" in OPTIONS:
        test = {"same": data, "other": Data(), "model": model}[OPTIONS["test_module"]]
    evaluate = (lambda tests: {"tests": float(tests)}) if OPTIONS.get("evaluate") else None
    trainer = pl.Trainer(callbacks=callbacks, **options)
    fedward.lightning.fit(federation, trainer, model, data, test=test, evaluate=evaluate)
    record("returned", True)
    if OPTIONS.get("goes_on"):
        signal.raise_signal(signal.SIGTERM)


main()
