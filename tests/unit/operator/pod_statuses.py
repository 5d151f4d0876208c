"""Build the statuses of pods."""

from fedward_operator.pods import view_pod


def view(name="glioma-aggregator-1-x7k2p", *, minute=0, deleting=False, phase="Pending", **status):
    metadata = {"name": name, "creationTimestamp": f"2026-03-01T12:{minute:02}:00Z"}
    if deleting:
        metadata["deletionTimestamp"] = "2026-03-01T13:00:00Z"
    return view_pod({"metadata": metadata, "status": {"phase": phase, **status}})


def terminated(code, reason="Error", message=""):
    return {"state": {"terminated": {"exitCode": code, "reason": reason, "message": message}}}


def condition(kind, status, reason="", message=""):
    return {"type": kind, "status": status, "reason": reason, "message": message}


EVICTION = condition("DisruptionTarget", "True", "EvictionByEvictionAPI", "Eviction API: evicting")
