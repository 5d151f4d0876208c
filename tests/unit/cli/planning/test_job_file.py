"""Reading jobs: from files, programs, bundles and datasets; and the errors that a user sees."""

import json
from pathlib import Path

import numpy as np
import pytest
import yaml
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import write_pictures

from fedward_cli import api
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.overrides import Override
from fedward_cli.jobs.site_folders import parse_sites
from fedward_cli.local.request import Request

MANIFESTS = sorted((Path(__file__).parents[4] / "examples").glob("*.yaml"))
EXAMPLES = [path for path in MANIFESTS if path.name != "import-job.yaml"]
BUNDLE = """\
---
apiVersion: v1
kind: ConfigMap
metadata: {name: code, namespace: research}
data:
  train.json: |
    {"epochs": 1}
"""


def errors(path, *overrides):
    with pytest.raises(InputError) as error:
        load_job(path, overrides).check_local()
    return [message.replace(f"{path}: ", "") for message in error.value.messages]


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda path: path.name)
def test_every_example_is_valid(example, tmp_path):
    job = load_job(example)
    if job.job.spec.model.auto:
        folders = {site: tmp_path / site for site in ("north", "south", "east")}
        for number, folder in enumerate(folders.values()):
            if job.job.spec.data.targets:
                write_pictures(folder, 10 * number, 10)
            else:
                write_site(folder)
        job = configure_job(load_job(example, (), folders), print)
    elif not job.policies:  # written for a cluster
        job = load_job(example, (), dict.fromkeys(job.job.spec.sites.names, tmp_path))

    plan = job.check_local().plan()

    assert plan.rounds.quorum <= len(plan.sites)


def test_host_paths_are_relative_to_the_file(good, write):
    path = write(good)

    assert load_job(path).data_folder("north") == path.parent / "data" / "north"


def test_overrides_change_the_spec(good, write):
    overrides = ["rounds.count=5", "rounds.count=7", "training.optimizer.lr=1e-3", "sites.names=[north]"]
    filters = ["privacy.filters=[{}]", "privacy.filters[0].name=percentile", "privacy.filters[0].keep=0.2"]

    plan = load_job(write(good), [*overrides, *filters, "rounds.quorum=1"]).plan()

    assert (plan.rounds.count, plan.training.optimizer.lr, plan.sites) == (7, 1e-3, ("north",))
    assert plan.privacy.filters[0].name == "percentile"


def test_flags_and_values_from_python_mean_the_same_as_their_text(good, write):
    path = write(good)
    patch = [16, 16, 16]
    values = [
        Override("training.patch", patch, "patch"),
        Override("training.patch[0]", np.int64(32), "first"),
        Override("training.optimizer", {"lr": np.float64(1e-5)}, "lr"),
    ]
    texts = ["rounds.count=7", "data.testFraction=0.25", "training.patch=[32, 16, 16]", "training.optimizer={lr: 1e-5}"]

    job = Request(path, (), rounds=7, test_fraction=0.25, overrides=values).job()

    assert job.manifest() == load_job(path, texts).manifest()
    assert patch == [16, 16, 16]


def test_set_takes_precedence_over_a_flag(good, write):
    assert Request(write(good), (), rounds=7, overrides=["rounds.count=9"]).job().job.spec.rounds.count == 9


def test_a_flag_that_is_no_finite_number_is_named(good, write):
    with pytest.raises(InputError, match="--test-fraction: must be a finite number, not nan"):
        Request(write(good), (), test_fraction=float("nan")).job()


def test_a_bundle_is_read_from_its_config_map(good, write):
    job = load_job(write(good.replace("network: {name: UNet}", "bundle: {configMap: code}") + BUNDLE))

    bundle = job.plan().model.bundle
    assert bundle.files == {"train.json": '{"epochs": 1}\n'}
    assert [each["kind"] for each in yaml.safe_load_all(job.manifest())] == ["FederatedJob", "ConfigMap"]


def test_a_file_for_a_hub_has_a_plan_but_cannot_run_locally(good, write):
    path = write(good.split("---\n", 1)[0])

    assert load_job(path).plan().sites == ("north", "south")
    assert errors(path) == ["names no data; add --site NAME=DIR for each site"]


JOB, NETWORK = "FederatedJob: spec", "network: {name: UNet}"
SOUTH = "{hostPath: {path: data/south}}"


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("count: 3", "cuont: 3", f"{JOB}.rounds.cuont: unknown field, did you mean count?"),
        ("backoffLimit", "backoff_limit", f"{JOB}.backoff_limit: unknown field, did you mean backoffLimit?"),
        ("backoffLimit: 2", "secure: true", f"{JOB}.secure: unknown field, did you mean spec.aggregation.secure?"),
        (
            "backoffLimit: 2",
            "training: {differentialPrivacy: {epsilon: 8}}",
            f"{JOB}.training.differentialPrivacy.epsilon: unknown field, did you mean targetEpsilon?",
        ),
        ("count: 3", 'count: "3"', f'{JOB}.rounds.count: Input should be a valid integer, not "3"'),
        ("count: 3", "count: 12:30", f'{JOB}.rounds.count: Input should be a valid integer, not "12:30"'),
        ("backoffLimit: 2", "suspend: yes", f'{JOB}.suspend: Input should be a valid boolean, not "yes"'),
        ("backoffLimit: 2", "aggregation: {algorithm: Median, secure: true}", f"{JOB}.aggregation.Median: robust"),
        ("kind: FederatedJob", "kind: FederatedJop", "unknown kind 'FederatedJop', did you mean FederatedJob?"),
        ("{name: south}", "{name: north}", "contains a second FederatedSite north"),
        ("names: [north, south]", "names: [north, sout]", 'spec.sites.names[1]: no FederatedSite is called "sout"'),
        (
            "    budget: {",
            "    requireSecureAggregation: true\n    budget: {",
            "SitePolicy south: the site requires secure",
        ),
        (SOUTH, "{persistentVolumeClaim: {claimName: x}}", "SitePolicy south: spec.datasets"),
        (NETWORK, "bundle: {configMap: code}", 'spec.model: the ConfigMap "code" was not found'),
        ("    count: 3", "    count: [3", "is not YAML: while parsing a flow sequence"),
        (NETWORK, "network: {}\n    initial: {file: none}", "spec.model.initial.file: there is no file"),
    ],
)
def test_an_error_names_the_field_and_what_to_do(old, new, expected, good, write):
    found = errors(write(good.replace(old, new, 1)))

    assert any(message.startswith(expected) for message in found), found


def test_all_errors_are_reported_at_once(good, write):
    text = good.replace("count: 3", "count: x").replace("epsilon: 8", "epsilon: -8")

    assert [each.split(": ")[1] for each in errors(write(text))] == [
        "spec.rounds.count",
        "spec.privacy.budget.epsilon",
    ]


@pytest.mark.parametrize(
    ("override", "expected"),
    [
        ("rounds", '--set rounds: must look like "rounds.count=5"'),
        ("rounds.count.x=5", "--set rounds.count.x=5: the job has no such field"),
        ("sites.names[5]=x", "--set sites.names[5]=x: the job has no such field"),
        ("steps=100", "--set steps=100: spec.steps: unknown field, did you mean training.localSteps?"),
        ("rounds.count=[5", "--set rounds.count=[5: is not YAML"),
    ],
)
def test_a_wrong_override_is_named(override, expected, good, write):
    assert errors(write(good), override)[0].startswith(expected)


def test_a_file_without_a_job_or_without_text_is_refused(good, write, tmp_path):
    assert errors(write(good.split("---\n", 1)[1])) == ["must contain one FederatedJob, not 0"]
    assert errors(tmp_path / "none.yaml") == ["No such file or directory"]
    (tmp_path / "bytes.yaml").write_bytes(b"\xff\xfe\x00")
    assert errors(tmp_path / "bytes.yaml")[0].startswith("is not YAML")


@pytest.fixture
def sites(tmp_path):
    for name in ("north", "south"):
        (tmp_path / name).mkdir()
    return parse_sites([f"{name}={tmp_path / name}" for name in ("north", "south")])


def test_a_program_includes_the_modules_that_it_imports(tmp_path, sites):
    (tmp_path / "models").mkdir()
    for name, text in {
        "train.py": "import fedward\nimport torch\nfrom models import unet\nfedward.connect(unet.make())\n",
        "models/unet.py": "from .blocks import Block",
        "models/blocks.py": "",
        "other.py": "",
    }.items():
        (tmp_path / name).write_text(text)

    job = load_job(tmp_path / "train.py", ["data.dataset=liver"], sites, ("--lr", "3")).check_local()

    script = job.plan().model.script
    assert (script.entry, script.args) == ("train.py", ("--lr", "3"))
    assert sorted(script.files) == ["models.blocks.py", "models.unet.py", "train.py"]
    assert job.data_folder("south") == sites["south"]
    assert str(tmp_path) not in job.manifest()


@pytest.mark.parametrize(
    "description",
    [
        {"modality": {"0": "CT"}, "labels": {"0": "background", "1": "liver", "2": "hepatic vessel"}},
        {"channel_names": {"0": "CT"}, "labels": {"Background": 0, "liver": 1, "hepatic vessel": 2, "ignore": 3}},
        {"channel_names": {"0": "CT"}, "labels": {"background": "0", "liver": "1", "hepatic vessel": "2"}},
    ],
    ids=["Decathlon", "nnU-Net", "nnU-Net with quoted values"],
)
def test_a_data_set_configures_the_segmentation(description, sites):
    (sites["north"] / "dataset.json").write_text(json.dumps(description))

    plan = load_job(None, ["model.network.name=UNet"], sites).plan()

    assert plan.data.modalities == ("CT",)
    assert plan.data.regions == {"liver": ("liver",), "hepatic_vessel": ("hepatic vessel",)}


def test_labels_in_another_script_stay_apart(sites):
    description = {"channel_names": {"0": "CT"}, "labels": {"背景": 0, "肝脏": 1, "肿瘤": 2, "1": 3}}
    (sites["north"] / "dataset.json").write_text(json.dumps(description))
    regions = load_job(None, (), sites).plan().data.regions
    assert list(regions.values()) == [("肝脏",), ("肿瘤",), ("1",)]


def test_a_program_without_sites_is_refused(tmp_path):
    (tmp_path / "train.py").write_text("import fedward; fedward.connect({})")
    with pytest.raises(InputError, match="add --site NAME=DIR"):
        load_job(tmp_path / "train.py")


def test_an_empty_spec_is_refused(write):
    with pytest.raises(InputError, match="spec: "):
        load_job(write("{apiVersion: fedward.io/v1alpha1, kind: FederatedJob, metadata: {name: a}, spec: }"))


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("train.py", "if:", "train.py: line 1: invalid syntax"),
        ("job.yaml", "", "takes no arguments"),
        ("my train.py", "", "my train.py: rename it"),
    ],
)
def test_a_source_that_cannot_take_part_is_refused(name, text, message, tmp_path, sites):
    (tmp_path / name).write_text(text)
    with pytest.raises(InputError, match=message.replace("(", r"\(").replace(")", r"\)")):
        load_job(tmp_path / name, (), sites, ("--lr",))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["c"], "must look like"),
        (["B_1=/"], "use lower-case letters"),
        (["b=nowhere"], "there is no folder nowhere"),
        (["a=/", "a=/"], "already has this name"),
    ],
)
def test_a_wrong_site_option_is_named(options, message):
    with pytest.raises(InputError, match=message):
        parse_sites(options)


@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize(
    ("options", "origin"),
    [
        ({"overrides": ['evaluation.subgroups=["sex"]', "rounds.count=2"]}, '--set evaluation.subgroups=["sex"]'),
        ({"overrides": ["training.optimizer={lr: -1}"]}, "--set training.optimizer={lr: -1}"),
        ({"overrides": ["trainig.optimizer.lr=1"]}, "--set trainig.optimizer.lr=1"),
        ({"overrides": ["rounds.count=-2"], "rounds": 3}, "--set rounds.count=-2"),
        (
            {"overrides": ["privacy.filters=[{name: percentile, keep: 0.2}]", "privacy.filters[0].keep=7"]},
            "--set privacy.filters[0].keep=7",
        ),
        ({"rounds": -1}, "--rounds"),
        ({"test_fraction": 7}, "--test-fraction"),
    ],
)
def test_a_wrong_value_is_blamed_on_the_option_that_set_it(options, origin, has_file, good, write, tmp_path):
    with pytest.raises(InputError) as error:
        Request(write(good) if has_file else None, [f"north={tmp_path}"], **options).job()

    (message,) = error.value.messages
    assert message.startswith(f"{origin}: ")


@pytest.mark.parametrize(
    ("algorithm", "advice"),
    [("FedProx", "`training.proximal="), ("fedbn", "`'model.local=[\"*.bn*\"]'"), ("fedavg", "mean FedAvg?")],
)
def test_an_unknown_aggregation_leads_to_the_right_setting(algorithm, advice, tmp_path):
    with pytest.raises(InputError) as error:
        Request(None, [f"north={tmp_path}"], overrides=[f"aggregation.algorithm={algorithm}"]).job()

    (message,) = error.value.messages
    assert message.startswith(f"--set aggregation.algorithm={algorithm}: ")
    assert advice in message


def test_a_wrong_value_in_a_file_is_not_blamed_on_an_option_beside_it(good, write):
    path = write(good.replace("network: {name: UNet}", "network: {name: 7}"))
    with pytest.raises(InputError) as error:
        load_job(path, ["model.network.args={}"])
    assert error.value.messages[0].startswith(f"{path}: ")


def test_a_conflict_in_a_job_without_a_source_is_not_blamed_on_its_sites(sites):
    with pytest.raises(InputError, match=r"^the job: .*quorum"):
        load_job(None, ["rounds.quorum=3"], sites).plan()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"sites": {"a=b": "."}}, "sites['a=b']: use lower-case letters"),
        ({"sites": {"a": ""}}, "sites['a']: the folder is missing"),
        ({"sites": {"a": "."}, "external_sites": {"b": "nowhere"}}, "external_sites['b']: there is no folder nowhere"),
        ({"sites": {"a": "."}, "external_sites": {"b": "."}}, "external_sites b: a training site has this name or"),
        ({"external_sites": {"b": "."}}, "the job: spec.evaluation.externalSites: leaves no site that trains"),
    ],
)
def test_a_wrong_site_from_python_is_named_as_it_was_given(options, message):
    with pytest.raises(InputError) as error:
        api.run(**options)
    assert str(error.value).startswith(message)
