"""Two days of a federation in a real Prometheus. The exporters' samples are written with chosen times, not awaited."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.utils import floatToGoString
from tests.monitoring.exporters import Hospital, Hub, Job
from tests.monitoring.grafana import Dashboard
from tests.monitoring.prometheus import CHARTS, PROMETHEUS, Prometheus, metrics_page
from tests.monitoring.studies import CLASSIFIER, SEGMENTATION, TESTS, VALIDATIONS, Study
from tests.unit.operator.site.conftest import VOLUME, stored
from tests.unit.operator.site.observed_jobs import SEEN, status_of
from tests.unit.server.metrics.simulated_job import release

from fedward_node.gateway.budgets.accounting import Cost
from fedward_operator import naming
from fedward_operator.site.admission import Pending
from fedward_protocol.plan import JobIdentity
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb

_SCRAPE_S = 30
_CLASSIFIER = {
    "model": {"task": "classification", "network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
    "data": {"dataset": "scans", "targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]},
    "rounds": {"count": 2, "quorum": "100%"},
}
_HEAD = {"optimizer": {"lr": 1}, "patch": [224, 224]}
_PRIVATE_JOBS = {
    "dp-sgd": {"training": {"differentialPrivacy": {"targetEpsilon": 3}}},
    "multiplier": {"training": {"differentialPrivacy": {"noiseMultiplier": 1}}},
    "weak": {"training": {"differentialPrivacy": {"targetEpsilon": 50}}},
    "noisy-scores": {"evaluation": {"noise": {"epsilon": 2}}},
    "foreign": {"training": {"differentialPrivacy": {"targetEpsilon": 3}}, "image": "example.org/own:1"},
    "head": _CLASSIFIER | {"training": _HEAD | {"differentialPrivacy": {"noiseMultiplier": 2}}},
    "shared": _CLASSIFIER
    | {
        "training": _HEAD | {"differentialPrivacy": {"targetEpsilon": 3, "sharedNoise": {"colludingSites": 1}}},
        "aggregation": {"secure": True},
        "evaluation": {"noise": {"epsilon": 1}},
    },
}
_DATASETS = [
    {"name": "brats", "volume": VOLUME, "privacy": {"budget": {"epsilon": 5, "delta": 1e-8}}},
    {"name": "scans", "volume": VOLUME, "privacy": {"patientBudget": {"epsilon": 4}}},
    {"name": "follow-up", "volume": VOLUME, "samePatientsAs": "scans"},
    {"name": "open", "volume": VOLUME},
]
_GPU = pb.Throughput(
    cases_per_second=4, data_wait_ratio=0.25, gpu_memory_used=6, gpu_memory_size=8, gpu_utilisation=0.75, amp_scale=1024
)


def dice(*scores: float) -> list[dict[str, float]]:
    return [
        {"dice": score, "dice_present": score, "dice_core": score / 2, "hd95": 10 * (1 - score)} for score in scores
    ]


def auc(*scores: float) -> list[dict[str, float]]:
    return [{"auc": 1 - score, "accuracy": 0.5, "log_loss": score} for score in scores]


class History:
    """What happened, with a named moment after each step.

    Attributes:
        moments: Unix seconds by name.
        spent: the ε that the ledger returned for the last update of brats.
    """

    prometheus: Prometheus

    def __init__(self, folder: Path) -> None:
        self.hub = Hub()
        self.hospital = Hospital(folder, self.hub, datasets=_DATASETS)
        self.moments: dict[str, float] = {}
        self.lines: list[str] = []
        self._pods: dict[str, CollectorRegistry] = {}
        self._queue()
        self._train()
        self._restart()
        self._end()
        self._reuse_a_name()
        self._wait_for_people()
        self._study_under_default_policies(folder)
        self._train_on_unequal_gpus()

    def open(self, dashboard: str, moment: str, **variables: str) -> Dashboard:
        return Dashboard(self.prometheus, dashboard, self.moments[moment], **variables)

    def _queue(self) -> None:
        hub = self.hub
        self.brain = Job(hub, "research", "brain", rounds={"count": 3, "quorum": 2})
        self.brain.queue(2)
        self.hospital.set_status(state="Waiting", queuePosition=2)
        exact = {"patch": [224, 224], "penalties": [0.1]}
        self.classifier = Job(
            hub,
            "clinic",
            "brain",
            **_CLASSIFIER | {"rounds": {"count": 20}},
            training=exact,
            evaluation={"metric": "log_loss"},
        )
        self.classifier.queue(1)
        for name, spec in _PRIVATE_JOBS.items():
            Job(hub, "private", name, **spec).queue(3)
        self._pods = {
            "hub-1": hub.metrics.registry,
            "site-1": self.hospital.operator.registry,
            "gateway-1": self.hospital.gateway.registry,
            "brain-1": self.brain.metrics.registry,
            "classifier-1": self.classifier.metrics.registry,
        }
        self._scrape("queued")

    def _train(self) -> None:
        hospital, brain = self.hospital, self.brain.start()
        hospital.set_status(state="Training")
        token = hospital.admit(brain.plan.job, "brats")
        for number, scores in ((1, dice(0.1, 0.1, 0.1)), (2, dice(0.9, 0.8, 0.7))):
            self.spent, _ = hospital.ledger.charge_update(token, number, "a", "b", Cost(gaussian=0.32), (0, 0))
            brain.train(*scores, release=release(spent_epsilon=self.spent))
        for dataset, epsilon in (("scans", 1.0), ("follow-up", 2.0), ("open", 0.0)):
            other = hospital.admit(JobIdentity(name="other", namespace="clinic", uid=f"uid-of-{dataset}"), dataset)
            hospital.ledger.charge_update(other, 1, "a", "b", None, (epsilon, 1e-5))
        progress = pb.Progress(round=3, stage="train", fraction=0.5, loss=0.3, throughput=_GPU)
        progress.throughput.cases = 40
        brain.connections.of("north").progress = progress
        brain.metrics.refused("south", Reason.NOT_FINITE)
        trainer = hospital.gateway.of(brain.plan.job)
        trainer.score = "dice"
        trainer.show_progress(progress)
        trainer.show_evaluation(pb.Evaluation(metrics={"dice": pb.MeanMetric(sum=8, count=10)}))
        trainer.released.inc(2)
        hospital.gateway.filter_seconds.observe(0.25)
        self.classifier.start().train(*auc(0.7, 0.7, 0.7))  # the untrained model, which is never the best
        self.classifier.train(*auc(0.2, 0.3, 0.7))
        with trainer.attending():
            trainer.show_progress(progress)
            self._scrape("training begins")
            trainer.show_progress(progress)
            self._scrape("training")

    def _restart(self) -> None:
        self._pods.clear()
        self._scrape("nothing is scraped")
        self.hospital.restart_gateway()
        self.brain.restart()
        self._pods = {"hub-2": self.hub.metrics.registry, "site-2": self.hospital.operator.registry}
        self._scrape("only operators")
        self._pods |= {"gateway-2": self.hospital.gateway.registry, "brain-2": self.brain.metrics.registry}
        self._scrape("restarted")

    def _end(self) -> None:
        """End both jobs so quickly that no scrape has their last rounds."""
        del self._pods["brain-2"]
        self.brain.train(*dice(0.9, 0.9, 0.75))
        self.brain.complete(*dice(0.8, 0.5, 0.8))
        self.hospital.set_status(state="Completed")
        self.classifier.fail(Reason.QUORUM_LOST)
        self._scrape("ended")
        self.hub.now += 2 * 86400
        self._scrape("long ended")

    def _reuse_a_name(self) -> None:
        first = Job(self.hub, "research", "again").start()
        first.train(*dice(0.1, 0.1, 0.1), release=release())
        self._pods["again-1"] = first.metrics.registry
        self._scrape("first of its name")
        self.hub.now += _SCRAPE_S
        second = Job(self.hub, "research", "again")
        second.queue(1)
        del self._pods["again-1"]
        self._scrape("second of its name")

    def _wait_for_people(self) -> None:
        slow = Job(self.hub, "research", "slow", rounds={"count": 10}).start()
        slow.now += 600 - 65  # so that the first round takes ten minutes
        slow.train(*dice(0.1, 0.1, 0.1))
        self.hub.now = slow.now
        slow.submit("east")
        slow.submit("south")
        slow.reconcile()
        self._pods["slow-1"] = slow.metrics.registry
        self.hospital.set_status(**status_of(replace(SEEN, verdict=Pending("ApprovalPending", ""))))
        self._scrape("north is late")

    def _study_under_default_policies(self, folder: Path) -> None:
        del self._pods["slow-1"]
        studies = {}
        for name, validations in VALIDATIONS.items():
            spec = SEGMENTATION if name.startswith("tumours") else CLASSIFIER
            study = studies[name] = Study(self.hub, self.hospital, folder, name, **spec).start()
            study.run_rounds(study.plan.rounds.count - 1, validations)
            self._pods[name] = study.metrics.registry
        with ExitStack() as streams:
            for study in studies.values():
                streams.enter_context(study.trainer.attending())
            for moment in ("studies begin", "studies train"):
                for study in studies.values():
                    study.trainer.show_progress(pb.Progress(round=2, stage="train", loss=0.3))
                self._scrape(moment)
        for name, study in studies.items():
            del self._pods[name]
            study.run_rounds(1, VALIDATIONS[name])
            study.finish(VALIDATIONS[name], TESTS[name], is_summed="clear" not in name)
        self._scrape("studies ended")

    def _train_on_unequal_gpus(self) -> None:
        """Run rounds of 162 and 161 seconds. North is slow, and south misses the second."""
        jobs = {
            "masked": Job(self.hub, "unequal", "masked", rounds={"count": 5}).start(),
            "plain": Job(self.hub, "unequal", "plain", aggregation={"secure": False}).start(),
        }
        assert jobs["masked"].plan.aggregation.is_secure, "the default"
        for job in jobs.values():
            job.run_timed_round(162, east=30, north=140, south=70)
            job.run_timed_round(161, east=20, north=150)
        self._pods |= {f"{name}-1": job.metrics.registry for name, job in jobs.items()}
        self._scrape("unequal")
        for name, job in jobs.items():
            job.restart()
            del self._pods[f"{name}-1"]
            self._pods[f"{name}-2"] = job.metrics.registry
        self._scrape("unequal, restarted")

        masked = jobs["masked"]
        progress = pb.Progress(round=3, stage="wait", waits_for_gpu=True)
        for site in masked.plan.sites:
            masked.connections.connect(site, masked.now)
        masked.connections.take_progress("north", progress, masked.now)
        masked.submit("east")
        masked.reconcile()
        trainer = self.hospital.gateway.of(masked.plan.job)
        with trainer.attending():
            trainer.show_progress(progress)
            self._scrape("north's GPU is busy")

    def _scrape(self, moment: str) -> None:
        """Scrape the pods for two minutes."""
        samples = [
            (sample.name, {**sample.labels, "instance": pod}, floatToGoString(sample.value))
            for pod, registry in self._pods.items()
            for family in registry.collect()
            for sample in family.samples
        ]
        for _ in range(4):
            self.hub.now += _SCRAPE_S
            for name, labels, value in samples:
                text = ",".join(f'{label}="{each}"' for label, each in labels.items())
                self.lines.append(f"{name}{{{text}}} {value} {self.hub.now}\n")
        self.moments[moment] = self.hub.now


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> Iterator[History]:
    """The history. Besides, Prometheus scrapes a hub whose aggregator fails, and evaluates the alert rules now."""
    folder = tmp_path_factory.mktemp("monitoring")
    history = History(folder)
    (folder / "samples").write_text("".join(history.lines) + "# EOF\n")
    backfill = ["promtool", "tsdb", "create-blocks-from", "--max-block-duration=200h", "openmetrics"]
    subprocess.run([*backfill, folder / "samples", folder / "data"], check=True, stdout=subprocess.DEVNULL)

    hub = Hub()
    job = Job(hub, "research", "crashing")
    job.reconcile()
    metadata = {"namespace": "research", "name": "aggregator", "labels": {naming.LABEL_UID: job.plan.job.uid}}
    hub.caches.aggregators.put(stored({"metadata": metadata, "status": {"failed": 2}}))
    with metrics_page(generate_latest(hub.metrics.registry).decode()) as address:
        configuration = {
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(path) for path in CHARTS.glob("*/rules/*.yaml")],
            "scrape_configs": [{"job_name": "fedward", "static_configs": [{"targets": [address]}]}],
        }
        (folder / "prometheus.yaml").write_text(yaml.safe_dump(configuration))
        # Written samples lack the markers by which Prometheus ends a series that a scrape no longer has.
        flags = (f"--query.lookback-delta={_SCRAPE_S + 15}s", "--storage.tsdb.retention.time=100y")
        with Prometheus(PROMETHEUS, folder / "prometheus.yaml", *flags) as history.prometheus:
            yield history
