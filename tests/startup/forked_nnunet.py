"""A fork server imports this module, so that its programs run nnU-Net in seconds."""

import multiprocessing

import nnunetv2.experiment_planning.plan_and_preprocess_api
import nnunetv2.inference.predict_from_raw_data
import nnunetv2.training.nnUNetTrainer.nnUNetTrainer  # noqa: F401
from nnunetv2.experiment_planning.dataset_fingerprint.fingerprint_extractor import DatasetFingerprintExtractor

_FORKING = multiprocessing.get_context("fork")
_extract = DatasetFingerprintExtractor.run


def _extract_from_fewer_voxels(self, *arguments, **options):
    self.num_foreground_voxels_for_intensitystats = 100_000  # it draws 100 million, however small the dataset is
    return _extract(self, *arguments, **options)


DatasetFingerprintExtractor.run = _extract_from_fewer_voxels
# nnU-Net spawns its workers, and each would import it again.
multiprocessing.get_context = lambda _method=None: _FORKING
