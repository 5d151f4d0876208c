"""Flower's deprecated `start_server` and `start_client`, which neither poll nor start a process for each task."""

import sys

import flwr
import workload

ADDRESS = "localhost:8000"
CERTIFICATES = tuple((workload.FOLDER / name).read_bytes() for name in ("ca.crt", "tls.crt", "tls.key"))


class Site(flwr.client.NumPyClient):
    def fit(self, parameters, config):
        return list(workload.train(dict(enumerate(parameters))).values()), 10, {}


if sys.argv[1] == "server":
    strategy = flwr.server.strategy.FedAvg(
        fraction_evaluate=0.0,
        min_fit_clients=workload.SITES,
        min_available_clients=workload.SITES,
        initial_parameters=flwr.common.ndarrays_to_parameters(list(workload.initial_model().values())),
    )
    config = flwr.server.ServerConfig(num_rounds=workload.ROUNDS)
    flwr.server.start_server(server_address=ADDRESS, config=config, strategy=strategy, certificates=CERTIFICATES)
else:
    flwr.client.start_client(server_address=ADDRESS, client=Site().to_client(), root_certificates=CERTIFICATES[0])
