"""The aggregator's gRPC service."""

from __future__ import annotations

from typing import Any

import grpc

from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.attendance import Attendance
from fedward_server.job import Job
from fedward_server.supervision import Supervision
from fedward_server.transfers import Transfers


class Aggregator(Attendance, Transfers, Supervision):
    """The gRPC service of one job. It combines the sites' control streams, the transfers, and the hub's calls."""

    def __init__(self, job: Job) -> None:
        Attendance.__init__(self, job)
        Transfers.__init__(self, job)
        Supervision.__init__(self, job)

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the gRPC handler with all methods of this service, to be added to a server.

        It replaces the handler that protoc generates, which cannot send a model's chunks as raw bytes.
        """
        service: Any = self
        methods: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            "Attend": grpc.stream_stream_rpc_method_handler(
                service.attend, pb.SiteMessage.FromString, pb.HubMessage.SerializeToString
            ),
            "FetchModel": grpc.unary_stream_rpc_method_handler(service.fetch_model, pb.FetchModelRequest.FromString),
            "SubmitUpdate": grpc.stream_stream_rpc_method_handler(
                service.submit_update, pb.UpdatePart.FromString, pb.UpdateReply.SerializeToString
            ),
            "Observe": grpc.unary_stream_rpc_method_handler(
                service.observe, pb.ObserveRequest.FromString, pb.Observation.SerializeToString
            ),
            "Dismiss": grpc.unary_unary_rpc_method_handler(
                service.dismiss, pb.DismissRequest.FromString, pb.DismissReply.SerializeToString
            ),
        }
        return grpc.method_handlers_generic_handler("fedward.v1.Federation", methods)
