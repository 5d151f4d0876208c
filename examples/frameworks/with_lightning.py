# A classifier with Lightning, whose optimiser and schedule continue from round to round.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/frameworks/with_lightning.py --site north=data/slices/north --target class

import lightning
import torch
from lightning.pytorch.callbacks import LambdaCallback
from pictures import Pictures, small_network
from torch.utils.data import DataLoader

import fedward

OPTIONS = {"devices": 1, "logger": False, "enable_checkpointing": False, "enable_progress_bar": False}


class Classifier(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.network = small_network()

    def training_step(self, batch):
        return torch.nn.functional.cross_entropy(self.network(batch["image"]), batch["label"])

    def validation_step(self, batch):
        is_correct = self.network(batch["image"]).argmax(1) == batch["label"]
        self.log("accuracy", is_correct.float().mean(), batch_size=len(is_correct))

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters())
        schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.03, self.trainer.estimated_stepping_batches)
        return [optimizer], [{"scheduler": schedule, "interval": "step"}]


def train_round(task, model, loader):
    def end_round(trainer, _):
        trainer.should_stop = (trainer.current_epoch + 1) % task.epochs == 0

    # Resuming restores this site's own weights too, so the federation's are loaded after it.
    callback = LambdaCallback(on_train_start=lambda *_: task.load(model), on_train_epoch_end=end_round)
    trainer = lightning.Trainer(max_epochs=task.rounds * task.epochs, callbacks=[callback], **OPTIONS)
    lightning.seed_everything(task.seed)
    with task.checkpoint() as (previous, new):
        trainer.fit(model, loader, ckpt_path=previous)
        trainer.save_checkpoint(new)


def main():
    model = Classifier()
    federation = fedward.connect(model)
    cases = federation.cases()
    for task in federation:
        task.load(model)
        held_out = DataLoader(Pictures(cases.test if task.tests else cases.validation), batch_size=16)
        (metrics,) = lightning.Trainer(**OPTIONS).validate(model, held_out, verbose=False)
        if task.tests:
            task.submit_test(metrics)
            continue
        if task.trains:
            train_round(task, model, DataLoader(Pictures(cases.training), batch_size=4, shuffle=True))
        task.submit(model, len(cases.training), metrics)


if __name__ == "__main__":
    main()
