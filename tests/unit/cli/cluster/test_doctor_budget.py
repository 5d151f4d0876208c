"""What `fedward doctor` says about a hospital's privacy budget."""

import json

from fedward_cli.cluster.doctor import examine
from fedward_operator.api.policy import NOISE_FOR_ALL


def test_only_a_dataset_with_a_patient_budget_is_said_to_give_everybody_noise():
    volume = {"hostPath": {"path": "/data"}}
    budgeted = {"name": "liver", "volume": volume, "privacy": {"patientBudget": {"epsilon": 3}}}
    spec = {"datasets": [budgeted, {"name": "brain", "volume": volume}], "privacy": {"exactResults": True}}
    policy = {"kind": "SitePolicy", "metadata": {"name": "north", "namespace": "fedward"}, "spec": spec}

    def kubectl(arguments, given=None):
        if "aws-node" in arguments:
            return ""
        return json.dumps({"items": [policy] if "sitepolicies.fedward.io" in arguments else []})

    (note,) = [line for line in str(examine("fedward", kubectl)).splitlines() if NOISE_FOR_ALL in line]
    assert "liver" in note
