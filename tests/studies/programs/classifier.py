"""A researcher's classifier in Lightning."""

import lightning
import networks
import torch
from torch.utils.data import DataLoader

import fedward


class Classifier(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.network = networks.classifier()

    def training_step(self, batch):
        images, classes, names = batch
        networks.record_training(names)
        return networks.classification_loss(self.network(images), classes)

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), 0.03)


def read(cases):
    return [(networks.as_input(case.read().image[..., 0]), case.classes["diagnosis"], case.name) for case in cases]


def main():
    lightning.seed_everything(fedward.job().plan["seed"])
    model = Classifier()
    federation = fedward.connect(model)
    cases = federation.cases()

    @torch.no_grad()
    def evaluate(is_test):
        scored = read(cases.test if is_test else cases.validation)
        if not scored:
            return {}
        images, classes, names = zip(*scored, strict=True)
        probabilities = model.network.eval()(torch.stack(images)).softmax(1)[:, 1]
        model.train()
        return fedward.classification(probabilities, classes, cases=names, patients=names)

    trainer = lightning.Trainer(
        devices=1, logger=False, enable_checkpointing=False, enable_progress_bar=False, enable_model_summary=False
    )
    # An external site never trains, but needs a loader.
    loader = DataLoader(read(cases.training or cases.test), batch_size=8, shuffle=True)
    fedward.lightning.fit(federation, trainer, model, loader, evaluate=evaluate)


if __name__ == "__main__":
    main()
