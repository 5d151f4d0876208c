"""Gives FLARE the initial model; its own persistor for NumPy holds one array only."""

import numpy as np
import workload
from nvflare.app_common.abstract.model import make_model_learnable
from nvflare.app_common.abstract.model_persistor import ModelPersistor


class Persistor(ModelPersistor):
    def load_model(self, fl_ctx):
        return make_model_learnable(workload.initial_model(), {})

    def save_model(self, model, fl_ctx):
        np.savez(workload.FOLDER / "model.npz", **model["weights"])
