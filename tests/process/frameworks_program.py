"""Compare the examples for frameworks with plain training. It runs alone, in a process with these frameworks."""

import json
import shutil
import sys
from pathlib import Path

import lightning
import torch
import transformers
import with_hugging_face
import with_lightning
import with_monai
from pictures import Pictures, small_network

import fedward

EPOCHS = 6


def weights_of(model):
    return torch.nn.utils.parameters_to_vector(model.parameters()).detach().cpu()


def forget_state():
    shutil.rmtree(fedward.job().state)
    fedward.job().state.mkdir()


def in_rounds(example, build, data, shift=0.0):
    """Train as a program that restarts before every round, and once more just before it submits."""
    forget_state()
    torch.manual_seed(0)
    federation = fedward.connect(build())
    federation.test_cases = 0
    for task in federation:
        for _ in range(2):
            model = build()
            task.load(model)
            if task.trains:
                example.train_round(task, model, data)
        if task.round == 1:
            # Other sites' work. Adding to all logits changes no gradient, so it must last to the end.
            [*model.parameters()][-1].data += shift
        task.submit(model, 1)
    return model


def compare(example, build, data, train_plainly):
    torch.manual_seed(0)
    plain = build()
    first = weights_of(plain)
    train_plainly(plain)
    difference = weights_of(in_rounds(example, build, data)) - weights_of(plain)
    shift = weights_of(in_rounds(example, build, data, shift=1.0)) - weights_of(plain)
    forget_state()
    example.main()
    trained = weights_of(plain) - first
    return {
        "trained": trained.abs().max().item(),
        "difference": difference.abs().max().item(),
        "shift": shift[-1].item(),
    }


def main():
    cases = fedward.connect(small_network()).cases().training[::2]
    loader = torch.utils.data.DataLoader(list(Pictures(cases)), batch_size=4)
    dataset = list(Pictures(cases, with_hugging_face.KEYS))

    def plain_lightning(model):
        lightning.Trainer(max_epochs=EPOCHS, **with_lightning.OPTIONS).fit(model, loader)

    def plain_monai(model):
        with_monai.build_trainer(model, loader, EPOCHS, EPOCHS)[0].run()

    def hugging_face(**length):
        def train(model):
            transformers.Trainer(model, with_hugging_face.arguments(**length), train_dataset=dataset).train()

        return compare(with_hugging_face, with_hugging_face.build_model, dataset, train)

    found = {
        "lightning": compare(with_lightning, with_lightning.Classifier, loader, plain_lightning),
        "monai": compare(with_monai, small_network, loader, plain_monai),
        "hugging face": hugging_face(num_train_epochs=EPOCHS),
    }
    fedward.job().plan["training"]["localSteps"] = 2
    found["hugging face by steps"] = hugging_face(max_steps=6)
    Path(sys.argv[1]).write_text(json.dumps(found))


if __name__ == "__main__":
    main()
