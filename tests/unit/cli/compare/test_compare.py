"""What `fedward compare` refuses or prepares before it trains anything, and what its tables disclose."""

import shutil

import openpyxl
import pytest
from tests.process.in_process import fedward
from tests.unit.cli import runs
from tests.unit.cli.compare.factories import EXAMPLE
from tests.unit.cli.scans import write_site
from tests.unit.imaging.datasets import classified_sites

from fedward_cli.errors import InputError
from fedward_cli.local.compare.comparing import compare
from fedward_cli.local.compare.variants import choose_variants, parse_variants, reference_of
from fedward_cli.local.request import Request
from fedward_cli.local.run import run_training
from fedward_cli.records import BASELINES, Baselines, ComparedScore, Network, write_record
from fedward_cli.terminal.view import View


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sites")
    for name in ("north", "south"):
        write_site(folder / name)
    return folder


@pytest.mark.parametrize(
    ("options", "named"),
    [
        (["--variant=fedprox"], "must look like"),
        (["--variant=training.proximal=0.1"], "must look like"),
        (["--variant=../up:rounds.count=2"], "letters, digits"),
        (["--variant=prox:training.proximl=0.1"], "did you mean proximal"),
        (["--variant=lucky:seed=3"], "--seeds"),
        (["--variant=more:data.testFraction=0.5"], "same test patients"),
        (["--variant=more:data={dataset: data, splitSeed: 4}"], "cannot change data."),
        (["--variant=whole:evaluation={metric: dice}"], "evaluation.FIELD"),
        (["--variant=fewer:data.validationFraction=0.4"], "other validation and test patients"),
        (["--variant=Pooled:rounds.count=2"], "two variants are named pooled"),
        (["--only=central"], "federated, pooled, alone"),
        (["--seeds=0"], "at least 1"),
        (["--sites=3"], "folder of sites already"),
    ],
)
def test_a_wrong_option_is_refused_before_any_training(sites, tmp_path, options, named):
    assert named in fedward("compare", sites, *options, "--out", tmp_path, code=2)
    assert not (tmp_path / "runs").exists()


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("", "a line for each variant"),
        ("- pooled", "a line for each variant"),
        ("prox: {training.proximal: 0.1}", "below set"),
        ("one: {training: central}", "'pooled'"),
        ("one: {site: north}", "training: alone"),
        ("one: {training: alone, site: west}", "north, south"),
        ("one: {training: alone, site: 3}", "from 1 to 2"),
        ("one: {}\none: {}", "line 2"),
    ],
)
def test_a_wrong_file_of_variants_is_refused(sites, tmp_path, text, named):
    (tmp_path / "variants.yaml").write_text(text)
    assert named in fedward("compare", sites, "--variants", tmp_path / "variants.yaml", "--out", tmp_path, code=2)


def test_one_data_set_needs_a_number_of_sites(sites, tmp_path):
    assert "--sites NUMBER" in fedward("compare", sites / "north", "--out", tmp_path, code=2)


def test_simulated_sites_keep_the_patients_of_a_given_pattern_whole(tmp_path):
    write_site(tmp_path / "all", [f"{patient}-{side}" for patient in "abcdef" for side in ("left", "right")])
    stops_before_training = "--variant=Pooled:rounds.count=2"
    options = ("--sites=2", "--set=data.patientPattern=^(.)-", stops_before_training, "--out", tmp_path / "out")

    assert "two variants" in fedward("compare", tmp_path / "all", *options, code=2)

    north, south = ({path.name[0] for path in site.glob("labelsTr/*")} for site in tmp_path.glob("out/sites/[!.]*"))
    assert (len(north), len(south), north & south) == (3, 3, set())


def test_simulated_sites_are_not_used_again_once_a_patient_has_opted_out(tmp_path):
    write_site(tmp_path / "all", [f"patient-{name}" for name in "abcdefg"])
    (tmp_path / "all/opt-out.txt").write_text("patient-a\n")
    stops_before_training = "--variant=Pooled:rounds.count=2"
    command = ("compare", tmp_path / "all", "--sites=2", stops_before_training, "--out", tmp_path / "out")
    assert "two variants" in fedward(*command, code=2)
    (tmp_path / "all/opt-out.txt").write_text("# the same patient\npatient-a\npatient-a\n")
    assert "two variants" in fedward(*command, code=2)
    of_the_copies = ("compare", tmp_path / "out/sites", stops_before_training, "--out", tmp_path / "other")
    assert "two variants" in fedward(*of_the_copies, code=2)

    (tmp_path / "all/opt-out.txt").write_text("patient-a\npatient-b\n")

    assert "have changed since it was copied" in fedward(*command, code=2)
    assert "have changed since it was copied" in fedward(*of_the_copies, code=2)
    assert "patient-" not in (tmp_path / "out/sites.json").read_text()

    shutil.rmtree(tmp_path / "out/sites")
    (tmp_path / "out/runs/federated-seed-0/run").mkdir(parents=True)
    (tmp_path / "out/runs/federated-seed-0/run/plan.json").touch()

    assert "have changed since it was copied" in fedward(*command, code=2)


def test_a_comparison_ends_when_a_patient_opts_out_meanwhile(tmp_path):
    write_site(tmp_path / "all", [f"patient-{name}" for name in "abcdefghijkl"])
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "out").mkdir()
    (tmp_path / "out/sites").symlink_to(tmp_path / "elsewhere")

    def opt_out_and_train(job, folder, view):
        (tmp_path / "all/opt-out.txt").write_text("patient-b\n")
        return run_training(job, folder, view)

    request, variants = Request(tmp_path / "all", (), rounds=1), choose_variants(None, {}, ("federated", "pooled"))
    with pytest.raises(InputError, match="have changed since it was copied"):
        compare(request, variants, tmp_path / "out", opt_out_and_train, View, simulated_sites=2)

    assert not list(tmp_path.glob("out/runs/*/run/plan.json"))
    (pool,) = tmp_path.glob("out/pools/*")
    assert "have changed since it was copied" in fedward("run", f"--site=all={pool}", f"--out={tmp_path}/run", code=2)


def test_a_copy_of_simulated_sites_follows_the_first_data_set_too(tmp_path):
    write_site(tmp_path / "all", [f"patient-{name}" for name in "abcdefghijkl"])
    options = ("--sites=2", "--variant=Pooled:rounds.count=2")  # which stops before any training
    assert "two variants" in fedward("compare", tmp_path / "all", *options, "--out", tmp_path / "one", code=2)
    assert "two variants" in fedward(
        "compare", tmp_path / "one/sites/north", *options, "--out", tmp_path / "two", code=2
    )

    (tmp_path / "all/opt-out.txt").write_text("patient-b\n")

    assert "have changed since" in fedward("run", tmp_path / "two/sites", "--out", tmp_path / "run", code=2)
    assert "have changed since" in fedward("compare", tmp_path / "one/sites/north", *options, "--out", tmp_path, code=2)
    assert "have changed since" in fedward("data", "split", tmp_path / "one/sites/north", tmp_path / "sites", code=2)
    assert not (tmp_path / "sites").exists()


def test_simulated_sites_are_not_used_again_once_a_workbook_denies_consent(tmp_path):
    names = [f"{name}.png" for name in "abcdefghijkl"]
    classified_sites.pictures(tmp_path / "all", names)
    book = openpyxl.Workbook()
    book.active.append(("image", "diagnosis", "consent", "remark"))
    for number, name in enumerate(names):
        book.active.append((name, ("benign", "malignant")[number % 2], "yes"))
    book.save(tmp_path / "all/labels.xlsx")
    (tmp_path / "all/damaged.xlsx").write_text("no workbook")
    options = ("--sites=2", "--target=diagnosis", "--variant=Pooled:rounds.count=2")  # which stops before any training
    command = ("compare", tmp_path / "all", *options, "--out", tmp_path / "out")
    assert "two variants" in fedward(*command, code=2)
    book.active["D4"] = "blurred"
    book.save(tmp_path / "all/labels.xlsx")
    assert "two variants" in fedward(*command, code=2)

    book.active["C4"] = "no"
    book.save(tmp_path / "all/labels.xlsx")

    assert "labels.xlsx records consent in column 3" in fedward(*command, code=2)
    assert "records consent" in fedward("compare", tmp_path / "out/sites", "--out", tmp_path / "other", code=2)


def test_deleted_sites_are_copied_again_although_their_folder_is_left(tmp_path):
    write_site(tmp_path / "all", [f"patient-{name}" for name in "abcdefg"])
    command = ("compare", tmp_path / "all", "--sites=2", "--variant=Pooled:rounds.count=2", "--out", tmp_path / "out")
    assert "two variants" in fedward(*command, code=2)
    for name in ("north", "south"):
        shutil.rmtree(tmp_path / "out/sites" / name)

    assert "two variants" in fedward(*command, code=2)
    assert (tmp_path / "out/sites/north").is_dir()


@pytest.mark.parametrize("privacy", ["", "ε = 8"])
def test_the_baselines_of_a_private_run_say_that_its_guarantee_does_not_cover_them(tmp_path, privacy):
    out = runs.write(tmp_path, runs.result(network=Network(name="SegResNet", patient_privacy=privacy)))
    score = ComparedScore(variant="federated", title="all", split="test", metric="dice", value=1, seeds={}, patients=9)
    write_record(out / BASELINES, Baselines(scores=(score,)))

    fedward("report", out)

    for name in ("report.html", "model-card.md"):
        assert ("from per-patient results without noise" in (out / name).read_text("utf-8")) == bool(privacy)


def test_the_reference_stays_a_federated_training_when_baselines_are_added():
    added = parse_variants(["fedavg:aggregation.algorithm=FedAvg", "fedprox:training.proximal=0.1"])
    assert reference_of(choose_variants(None, added, ["fedavg,fedprox,pooled"])) == "fedavg"
    assert reference_of(choose_variants(EXAMPLE, added, [])) == "federated"


def test_options_add_to_the_variants_of_a_file():
    added = parse_variants(["small:rounds.count=2", "prox:training.proximal=0.1", "prox:model.local=['*.bn*']"])

    small, shared, prox = choose_variants(EXAMPLE, added, ["prox, small", "shared-*"])

    assert (small.kind, small.site, small.overrides[0].value) == ("alone", 0.67, 2)
    assert (shared.kind, len(shared.overrides)) == ("federated", 2)
    assert [each.value for each in prox.overrides] == [0.1, ["*.bn*"]]


def test_a_bundle_without_an_external_site_is_refused_for_no_setting_that_the_user_lacks(sites, tmp_path):
    (tmp_path / "bundle/configs").mkdir(parents=True)
    (tmp_path / "bundle/configs/train.json").write_text("{}")

    printed = fedward("compare", tmp_path / "bundle", "--site", sites, "--out", tmp_path / "out", code=2)

    assert "--external-site" in printed
    assert "fraction" not in printed.lower()
