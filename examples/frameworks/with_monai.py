# A classifier with MONAI's engines, whose optimiser and schedule continue from round to round.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/frameworks/with_monai.py --site north=data/slices/north --target class

import torch
from ignite.metrics import Accuracy
from monai.engines import SupervisedEvaluator, SupervisedTrainer
from monai.handlers import LrScheduleHandler, from_engine
from pictures import Pictures, small_network
from torch.utils.data import DataLoader

import fedward


def build_trainer(model, loader, epochs, all_epochs):
    optimizer = torch.optim.AdamW(model.parameters(), 0.03)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, all_epochs)
    device = next(model.parameters()).device
    trainer = SupervisedTrainer(device, epochs, loader, model, optimizer, torch.nn.CrossEntropyLoss())
    LrScheduleHandler(schedule).attach(trainer)
    return trainer, [optimizer, schedule]


def train_round(task, model, loader):
    trainer, parts = build_trainer(model, loader, task.epochs, task.rounds * task.epochs)
    torch.manual_seed(task.seed)
    with task.checkpoint() as (previous, new):
        if previous:
            for part, state in zip(parts, torch.load(previous), strict=True):
                part.load_state_dict(state)
            task.load(model)
        trainer.run()
        torch.save([part.state_dict() for part in parts], new)


def evaluate(model, cases):
    metric = {"accuracy": Accuracy(from_engine(["pred", "label"]))}
    device = next(model.parameters()).device
    loader = DataLoader(Pictures(cases), batch_size=16)
    evaluator = SupervisedEvaluator(device, loader, model, key_val_metric=metric, decollate=False)
    evaluator.run()
    return dict(evaluator.state.metrics)  # a copy, because an engine's next run overwrites its metrics


def main():
    model = small_network()
    federation = fedward.connect(model)
    model.to("cuda" if torch.cuda.is_available() else "cpu")
    cases = federation.cases()
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(evaluate(model, cases.test))
            continue
        metrics = evaluate(model, cases.validation)
        if task.trains:
            train_round(task, model, DataLoader(Pictures(cases.training), batch_size=4, shuffle=True))
        task.submit(model, len(cases.training), metrics)


if __name__ == "__main__":
    main()
