"""A script for Hugging Face's Trainer with a warm-up, accumulation, and its own evaluations and checkpoints."""

import copy
import signal

import torch
import transformers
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

import fedward


class Model(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.network = network()
        add_buffers(self)
        self.outside = [copy.deepcopy(self.network).eval()]

    def forward(self, x, labels):
        if self.training:
            pause_if_asked()
            record("batches", labels.tolist())
        used = self.outside[0] if OPTIONS.get("scores_copy") and not self.training else self.network
        outputs = used(x)
        return {"loss": torch.nn.functional.mse_loss(outputs, labels), "logits": outputs}


class Callback(transformers.TrainerCallback):
    def on_train_begin(self, _args, _state, _control, model, **_):
        set_in_start_hook(model)

    def on_pre_optimizer_step(self, _args, _state, _control, optimizer, **_):
        record("rates", optimizer.param_groups[0]["lr"])

    def on_step_end(self, _args, _state, control, **_):
        control.should_training_stop |= bool(OPTIONS.get("stops"))


def compute_metrics(_):
    return {"volume_delta": torch.tensor(2.0), "by_class": [0.1, 0.2], "interval": (0.5, 1), "report": "text"}


def build_trainer(model):
    options = {"learning_rate": 0.05, "warmup_steps": 2, "lr_scheduler_type": "cosine", "seed": 0}
    options |= {"per_device_train_batch_size": 2, "per_device_eval_batch_size": 2, "gradient_accumulation_steps": 2}
    options |= {"eval_strategy": "epoch", "save_strategy": "epoch", "metric_for_best_model": "loss"}
    options |= {"use_cpu": True, "report_to": "none", "disable_tqdm": True}
    if PLAIN:
        options |= {"num_train_epochs": PLAIN[0], "max_steps": PLAIN[1] or -1}
    elif not OPTIONS.get("own_length"):
        options |= {"num_train_epochs": fedward.job_length().epochs, "max_steps": fedward.job_length().steps or -1}
    output = FOLDER / ("plain" if PLAIN else "own")
    arguments = transformers.TrainingArguments(str(output), **options | OPTIONS.get("trainer", {}))
    callbacks = [Callback()]
    if OPTIONS.get("early_stopping"):
        callbacks.append(transformers.EarlyStoppingCallback(1, 100))
    optimizers = (None, None)
    if steps_per_epoch := OPTIONS.get("own_schedule"):
        optimizer = torch.optim.AdamW(model.parameters())
        steps = OPTIONS.get("schedule_epochs", arguments.num_train_epochs) * steps_per_epoch
        optimizers = (optimizer, torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.05, int(steps)))
    data = {"train_dataset": rows("training"), "eval_dataset": rows("validation")}
    if OPTIONS.get("compute_metrics"):
        data["compute_metrics"] = compute_metrics
    return transformers.Trainer(model, arguments, callbacks=callbacks, optimizers=optimizers, **data)


def main():
    torch.manual_seed(0)
    model = Model()
    if PLAIN:
        save(model, "0")
        build_trainer(model).train()
        save(model, "plain")
        return
    federation = connect(model)
    if OPTIONS.get("uncounted"):
        federation.training_cases = 0
    test = None if OPTIONS.get("no_test") else rows("test")
    evaluate = (lambda tests: {"tests": float(tests)}) if OPTIONS.get("evaluate") else None
    result = fedward.transformers.train(federation, build_trainer(model), test=test, evaluate=evaluate)
    record("returned", result.global_step)
    if OPTIONS.get("goes_on"):
        signal.raise_signal(signal.SIGTERM)


main()
