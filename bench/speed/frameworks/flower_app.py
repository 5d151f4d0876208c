"""Flower's ServerApp and ClientApp, for SuperLink and SuperNodes."""

import workload
from flwr.app import Array, ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg

server = ServerApp()
client = ClientApp()


def record(model):
    return ArrayRecord({name: Array(values) for name, values in model.items()})


@server.main()
def main(grid, context):
    strategy = FedAvg(fraction_evaluate=0.0, min_train_nodes=workload.SITES, min_available_nodes=workload.SITES)
    strategy.start(grid=grid, initial_arrays=record(workload.initial_model()), num_rounds=workload.ROUNDS)


@client.train()
def train(message, context):
    trained = workload.train({name: array.numpy() for name, array in message.content["arrays"].items()})
    content = RecordDict({"arrays": record(trained), "metrics": MetricRecord({"num-examples": 10})})
    return Message(content, reply_to=message)
