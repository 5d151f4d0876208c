# A classifier with Lightning. One call takes the place of trainer.fit().
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/frameworks/with_lightning.py --site north=data/slices/north --target class

import lightning
import torch
from pictures import Pictures, score, small_network
from torch.utils.data import DataLoader

import fedward


class Classifier(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.network = small_network()

    def training_step(self, batch):
        return torch.nn.functional.cross_entropy(self.network(batch["image"]), batch["label"])

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters())
        schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.03, self.trainer.estimated_stepping_batches)
        return [optimizer], [{"scheduler": schedule, "interval": "step"}]


class Data(lightning.LightningDataModule):
    def __init__(self, cases):
        super().__init__()
        self.cases = cases

    def train_dataloader(self):
        return DataLoader(Pictures(self.cases.training), batch_size=4, shuffle=True)


def main():
    lightning.seed_everything(fedward.job().plan["seed"])
    model = Classifier()
    federation = fedward.connect(model)
    cases = federation.cases()

    def evaluate(tests):
        return score(model.network, cases.test if tests else cases.validation, model.device)

    trainer = lightning.Trainer(devices=1, logger=False, enable_checkpointing=False, enable_progress_bar=False)
    fedward.lightning.fit(federation, trainer, model, Data(cases), evaluate=evaluate)


if __name__ == "__main__":
    main()
