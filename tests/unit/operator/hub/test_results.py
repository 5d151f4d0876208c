"""The scores that the operator exports from a job's status."""

from tests.monitoring.exporters import Hub
from tests.unit.operator.hub import factories
from tests.unit.operator.site.conftest import stored


def test_the_best_score_has_the_name_of_the_metric_that_was_chosen_automatically():
    spec = factories.spec(model={"auto": {}}, data={"dataset": "skin", "targets": [{"name": "diagnosis"}]})
    status = {
        "choices": [{"field": "evaluation.metric", "value": "log_loss", "reason": ""}],
        "metrics": {"auc": 0.9, "log_loss": 0.3},
        "model": {"round": 20, "sha256": factories.DIGEST, "score": 0.3},
    }
    document = spec.model_dump(mode="json", by_alias=True, exclude_unset=True)
    hub = Hub()
    hub.caches.jobs.put(
        stored({"metadata": {"namespace": "clinic", "name": "skin"}, "spec": document, "status": status})
    )

    labels = {"job_namespace": "clinic", "job_name": "skin", "metric": "log_loss"}
    assert hub.metrics.registry.get_sample_value("fedward_operator_job_model_score", labels) == 0.3
