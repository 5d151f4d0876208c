"""The comparison with FLamby weights Fedward's figures as it weights the paper's."""

from bench.accuracy.flamby import accuracy_of_patients
from tests.unit.cli import runs

from fedward_cli.records import SiteResult
from fedward_cli.records.metrics import Mean


def test_each_patient_counts_the_same_in_the_accuracy():
    large = SiteResult(name="large", metrics={"accuracy": Mean(sum=81, count=90)})
    small = SiteResult(name="small", metrics={"accuracy": Mean(sum=1, count=10)})
    assert accuracy_of_patients(runs.result(sites=(large, small), metrics={"accuracy": 0.5})) == 0.82
