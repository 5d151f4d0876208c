"""`fedward predict` for a segmentation: a label map for each scan."""

from __future__ import annotations

from fedward_cli.folders.trained_model import TrainedModel
from fedward_cli.prediction.batch import predict_all
from fedward_cli.prediction.labels import choose_labels
from fedward_cli.prediction.options import Options


def predict(model: TrainedModel, options: Options) -> bool:
    """Write the label maps, and return whether every scan has one."""
    labels = choose_labels(model, options.labels, options.labels_from)
    return predict_all(
        model,
        labels,
        options.inputs,
        options.out,
        overwrite=options.overwrite,
        rules=options.rules,
        rtstruct=options.rtstruct,
        log=options.log,
        probabilities=options.probabilities,
        owns_process=options.owns_process,
    )
