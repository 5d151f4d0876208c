# LoRA on a vision transformer with Hugging Face's Trainer, which resumes in every round.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/frameworks/with_hugging_face.py --site north=data/slices/north --target class

import peft
import transformers
from pictures import SIZE, Pictures, channels_and_classes

import fedward

KEYS = ("pixel_values", "labels")


def build_model():
    channels, classes = channels_and_classes()
    sizes = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.ViTConfig(image_size=SIZE, patch_size=8, num_channels=channels, num_labels=classes, **sizes)
    lora = peft.LoraConfig(r=4, target_modules=r".*\.(query|value|q_proj|v_proj)", modules_to_save=["classifier"])
    return peft.get_peft_model(transformers.ViTForImageClassification(config), lora)


def arguments(**length):
    return transformers.TrainingArguments(
        str(fedward.job().state / "trainer"),
        learning_rate=5e-3,
        per_device_train_batch_size=4,
        label_names=["labels"],
        remove_unused_columns=False,
        save_strategy="no",
        report_to="none",
        disable_tqdm=True,
        **length,
    )


class OneRound(transformers.TrainerCallback):
    def __init__(self, task):
        self.task = task

    def on_train_begin(self, _args, _state, _control, model, **_):
        self.task.load(model)  # after resuming, which restores this site's own weights too

    def on_step_end(self, _args, state, control, **_):
        if state.global_step % (state.max_steps // self.task.rounds) == 0:
            control.should_save = control.should_training_stop = True


def train_round(task, model, dataset):
    options = arguments(num_train_epochs=task.rounds * task.epochs, max_steps=task.rounds * task.steps or -1)
    trainer = transformers.Trainer(model, options, train_dataset=dataset, callbacks=[OneRound(task)])
    with task.checkpoint() as (previous, new):
        trainer.train(resume_from_checkpoint=previous and str(previous))
        (fedward.job().state / f"trainer/checkpoint-{trainer.state.global_step}").rename(new)


def evaluate(model, cases):
    result = transformers.Trainer(model, arguments()).predict(Pictures(cases, KEYS))
    return {"accuracy": (result.predictions.argmax(1) == result.label_ids).mean()}


def main():
    model = build_model()
    federation = fedward.connect(model)
    cases = federation.cases()
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(evaluate(model, cases.test))
            continue
        metrics = evaluate(model, cases.validation)
        if task.trains:
            train_round(task, model, Pictures(cases.training, KEYS))
        task.submit(model, len(cases.training), metrics)


if __name__ == "__main__":
    main()
