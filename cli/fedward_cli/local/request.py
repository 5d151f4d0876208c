"""Turn the arguments of `fedward run`, or of its Python function, into a job."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeAlias

from fedward_cli.data.options import parse_target
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import sourceless_spec
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.new_job import SOURCELESS_NAME, is_bundle
from fedward_cli.jobs.overrides import Override
from fedward_cli.jobs.site_folders import SiteFolders, given_sites, named_sites, parse_sites, sites_in
from fedward_cli.local.numbering import RUNS, is_run_of

Sites: TypeAlias = Sequence[str] | Mapping[str, str | os.PathLike[str]]
"""The NAME=DIR options of a command, or from Python the folders by name."""


@dataclass(frozen=True, slots=True)
class Request:
    """What a user asks to run.

    A folder of sites, such as `data split` writes, can stand in `source`, among the options in `sites`, or be `sites`.

    Attributes:
        omits_optional_test: Whether to leave out the test cases that `data split` has copied without being asked.
    """

    source: Path | None
    sites: Sites | Path
    rounds: int | None = None
    overrides: Sequence[Override | str] = ()
    arguments: Sequence[str] = ()
    include: Sequence[str] = ()
    effort: str | None = None
    external_sites: Sites = ()
    test_fraction: float | None = None
    train_alone: bool = False
    targets: Sequence[str] = ()
    root: Path | None = None
    omits_optional_test: bool = False
    lesion: str | None = None

    @property
    def program(self) -> Path | None:
        """The job file, training program or bundle; None if the source is missing or is a folder of sites."""
        return None if self._sites_of_source() else self.source

    @property
    def has_optional_test(self) -> bool:
        """Whether `omits_optional_test` would leave out a site."""
        return replace(self, omits_optional_test=True).folders() != self.folders()

    def folders(self) -> SiteFolders:
        """Return the data of all sites that the request names. Those inside a job file are not among them.

        Raises:
            InputError: a site's name or folder is wrong.
        """
        found = given_sites(self.sites)
        if of_source := self._sites_of_source():
            found = of_source.joined(found, str(self.source))
        if isinstance(self.external_sites, Mapping):
            origin, external = "external_sites", named_sites(self.external_sites, "external_sites")
        else:
            origin, external = "--external-site", parse_sites(self.external_sites, "--external-site")
        if self.omits_optional_test or found.external.keys() & external.keys():
            found = found.without_optional_test()
        found = found.joined(SiteFolders(external=external), origin)
        self._check_external(found.training, found.external)
        return found

    def job(self, resumed: Path | None = None) -> JobFile:
        """Load the requested job.

        A job without a source gets `model.auto`, unless the run in `resumed` was begun without automatic configuration.

        Raises:
            InputError: with everything that is wrong.
        """
        program, sites = self.program, self.folders()
        if self.source and program is None and self.arguments:
            raise InputError(
                f"{self.source}: is a folder of sites and takes no arguments, but got {' '.join(self.arguments)}; "
                f"name a program or job file first, and add `--site {shlex.quote(str(self.source))}`"
            )
        folders = sites.training | sites.external
        changes = [*self._shorthands(sorted(sites.external)), *self.overrides]
        spec = None if program else sourceless_spec(resumed, self._targets())
        job = load_job(program, changes, folders, self.arguments, spec=spec, include=self.include, root=self.root)
        lacks_external = sites.external.keys() - set(job.job.spec.evaluation.external_sites or ())
        if (job.job.spec.model.local or lacks_external) and self.has_optional_test:
            return self.job_without_optional_test(resumed)
        self._check_test_part(job)
        if self.effort is None:
            return job
        if job.job.spec.model.auto is None:
            raise InputError(
                "--effort: applies to a new run without a source, or to a job with model.auto; leave it out"
            )
        effort = Override("model.auto.effort", self.effort, "--effort")
        return load_job(program, [*changes, effort], folders, spec=spec)

    def job_without_optional_test(self, resumed: Path | None = None) -> JobFile:
        """Load the job without the test site that `data split` has written unasked, and with a warning about that."""
        job = replace(self, omits_optional_test=True).job(resumed)
        return replace(job, omits_declared_test=True)

    def job_to_run(self, out: Path | None) -> JobFile:
        """Load the job to run, taking into account an earlier run that it may resume.

        That run is looked for in `out`. If the user gave no folder, source, effort or target, it is looked for in the
        default folder of such runs.
        """
        if out or self.program or self.effort or self.targets:
            return self.job(out)
        first = RUNS / SOURCELESS_NAME
        resumed = self.job(first)
        return resumed if is_run_of(first, resumed) else self.job()

    def _sites_of_source(self) -> SiteFolders | None:
        return None if self.source is None or is_bundle(self.source) else sites_in(self.source)

    def _check_test_part(self, job: JobFile) -> None:
        """Refuse a `--set` by which the test part of a folder of sites would train."""
        spec = job.job.spec
        training = set(spec.sites.names or ()) - set(spec.evaluation.external_sites or ())
        for name in replace(self, external_sites=()).folders().external:
            if name in training:
                raise InputError(
                    f"evaluation.externalSites: lacks {name}, so the model would be trained on the held-out test set; "
                    "add it, or name the other sites one by one with --site NAME=DIR"
                )

    def _check_external(self, training: Mapping[str, Path], external: Mapping[str, Path]) -> None:
        origin = "external_sites" if isinstance(self.external_sites, Mapping) else "--external-site"
        for name, folder in external.items():
            if name in training or folder in training.values():
                raise InputError(f"{origin} {name}: a training site has this name or folder, so it is not external")

    def _targets(self) -> list[dict[str, object]]:
        targets = map(parse_target, self.targets)
        return [{"name": name, "classes": list(classes)} if classes else {"name": name} for name, classes in targets]

    def _shorthands(self, external: Sequence[str]) -> list[Override]:
        """Return the spec overrides for the flags that stand for a field, such as `--rounds` for `rounds.count`."""
        flags = [
            Override("rounds.count", self.rounds, "--rounds"),
            Override("data.targets", self._targets() or None, "--target"),
            Override("data.lesion", self.lesion, "--lesion"),
            Override("data.testFraction", self.test_fraction, "--test-fraction"),
            Override("evaluation.trainAlone", self.train_alone or None, "--train-alone"),
            Override("evaluation.externalSites", external or None, "--external-site"),
        ]
        return [each for each in flags if each.value is not None]
