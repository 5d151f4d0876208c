"""The built-in classification task: a pretrained backbone with a linear head, or fine-tuned."""
