"""The Prometheus metrics of the process that logs a job to MLflow."""

from __future__ import annotations

from importlib.metadata import version

from prometheus_client import Counter, Gauge, Info

from fedward_protocol.plan import JobIdentity
from fedward_protocol.probes import LabelledRegistry


class Metrics:
    """The MLflow tracker's Prometheus metrics. `/metrics` serves `registry`."""

    def __init__(self, job: JobIdentity) -> None:
        registry = LabelledRegistry({"job_namespace": job.namespace, "job_name": job.name})
        build = Info("fedward_tracker_build", "Version of the software", registry=registry)
        build.info({"version": version("fedward")})
        self._logged = Gauge("fedward_tracker_logged_round", "Last round that MLflow has", registry=registry)
        self._up = Gauge("fedward_tracker_server_up", "1 if the last attempt to log succeeded", registry=registry)
        self._failures = Counter("fedward_tracker_failures", "Failed attempts to log", registry=registry)
        self.registry = registry

    def record(self, logged_round: int, succeeded: bool) -> None:
        """Record whether an attempt to log to MLflow succeeded, and the last round that is logged."""
        self._logged.set(logged_round)
        self._up.set(succeeded)
        if not succeeded:
            self._failures.inc()
