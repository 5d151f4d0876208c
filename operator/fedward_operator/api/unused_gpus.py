"""The warning about GPUs that a job requests and cannot use, for its status and for `fedward plan`."""

from __future__ import annotations

from fedward_operator.api.job import FederatedJobSpec


def unused_gpus_warning(spec: FederatedJobSpec) -> str | None:
    """Return a warning if a built-in task or a bundle requests several GPUs. One process of a script may use them."""
    gpu = spec.resources.gpu
    if gpu is None or gpu.most <= 1 or spec.model.script is not None:
        return None
    field = "count" if gpu.count > 1 else "upTo"
    return (
        f"the job requests {'up to ' if gpu.count < gpu.most else ''}{gpu.most} GPUs at each site and uses only one, "
        f"because only a model.script can use several; set resources.gpu.{field} to 1"
    )
