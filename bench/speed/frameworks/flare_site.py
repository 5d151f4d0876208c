"""FLARE's training script, with the Client API."""

import nvflare.client as flare
import workload

flare.init()
while flare.is_running():
    trained = workload.train(flare.receive().params)
    flare.send(flare.FLModel(params=trained, meta={"NUM_STEPS_CURRENT_ROUND": 10}))
