"""Run FLARE's FedAvg recipe in POC mode: provisioned processes with mutual TLS."""

from pathlib import Path

import workload
from flare_persistor import Persistor
from nvflare.job_config.script_runner import FrameworkType
from nvflare.recipe import PocEnv
from nvflare.recipe.fedavg import FedAvgRecipe

recipe = FedAvgRecipe(
    min_clients=workload.SITES,
    num_rounds=workload.ROUNDS,
    train_script=str(Path(__file__).with_name("flare_site.py")),
    framework=FrameworkType.NUMPY,
    model_persistor=Persistor(),
)
recipe.execute(PocEnv(num_clients=workload.SITES, extra={"login_timeout": 120})).get_result()
