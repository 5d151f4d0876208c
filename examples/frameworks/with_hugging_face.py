# LoRA on a vision transformer with Hugging Face's Trainer. One call takes the place of trainer.train().
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/frameworks/with_hugging_face.py --site north=data/slices/north --target class

import peft
import transformers
from pictures import SIZE, Pictures, channels_and_classes, score

import fedward

KEYS = ("pixel_values", "labels")


def build_model():
    channels, classes = channels_and_classes()
    sizes = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.ViTConfig(image_size=SIZE, patch_size=8, num_channels=channels, num_labels=classes, **sizes)
    lora = peft.LoraConfig(r=4, target_modules=r".*\.(query|value|q_proj|v_proj)", modules_to_save=["classifier"])
    return peft.get_peft_model(transformers.ViTForImageClassification(config), lora)


def main():
    seed = fedward.job().plan["seed"]
    transformers.set_seed(seed)
    model = build_model()
    federation = fedward.connect(model)
    cases = federation.cases()
    length = fedward.job_length()
    arguments = transformers.TrainingArguments(
        str(fedward.job().state / "trainer"),
        num_train_epochs=length.epochs,
        max_steps=length.steps or -1,
        seed=seed,
        learning_rate=5e-3,
        per_device_train_batch_size=4,
        label_names=["labels"],
        remove_unused_columns=False,
        save_strategy="no",
        report_to="none",
        disable_tqdm=True,
    )
    trainer = transformers.Trainer(model, arguments, train_dataset=Pictures(cases.training, KEYS))

    def predict(images):
        return model(pixel_values=images).logits

    def evaluate(tests):
        return score(predict, cases.test if tests else cases.validation, arguments.device)

    fedward.transformers.train(federation, trainer, evaluate=evaluate)


if __name__ == "__main__":
    main()
