"""Stop a site whose split cannot be followed, and warn about the files that are not followed.

The name of a file may be a person's, so it stands only in the texts that stay at the site.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, NO_SPLIT, SPLIT, Description
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_imaging.datasets.splits.lists.search import Source, Verdict, disputed_cases, splits_by_case
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS, Split
from fedward_protocol.text import listed

FOLDERS = ("folders",)
"""The "splitFrom" with which no list is searched."""
_KEY = "splitFrom"
_CHOOSE = f'choose the split with "{_KEY}" in {DESCRIPTION}'


def names_of(description: Description, sources: Iterable[Source]) -> list[str]:
    """Return the files of the sources, as dataset.json would give them."""
    return list(dict.fromkeys(relative_path(description.folder, path) for source in sources for path in source.paths))


class Objections:
    """Compares the sources of a split with each other, and with the result.

    Args:
        description: The dataset's dataset.json.
        cases: The cases with their splits.
        layout: The splits that were read together with the cases.
        found: All sources in the dataset's files.
        followed: Those that were followed, with only the chosen one of any folds.
    """

    def __init__(
        self,
        description: Description,
        cases: Sequence[Case],
        layout: Source,
        found: Sequence[Source],
        followed: Sequence[Source],
    ) -> None:
        self._description = description
        self._cases = cases
        self._layout = layout
        self._followed = followed
        self._lists = [source for source in followed if source.restricts(cases)]
        self._unfollowed = [source for source in found if source.verdict is not Verdict.FOLLOWED]
        self._labelled = {position for position, case in enumerate(cases) if case.is_labelled}
        self._trained = {at for at in self._labelled if cases[at].split in (Split.TRAINING, Split.UNDECIDED)}
        self._held_out = {case.split for case in cases}.intersection(HELD_OUT_SPLITS)
        self._declared = splits_by_case(source for source in (*self._lists, layout) if source.is_own)

    def fault(self) -> RefusedError | None:
        """Return the refusal of sources that disagree, or of a file that holds a split and cannot be followed."""
        return self._disagreement() or self._unfollowed_split()

    def findings(self) -> tuple[SiteFinding, ...]:
        """Return the warnings about the files that name a training case, or perhaps mean to, as a held-out one."""
        passed_over = [source for source in self._unfollowed if self._matters(source) and not self._stops(source)]
        # split.json and dataset.json may have overruled a list.
        passed_over += [source for source in self._lists if self._trained & source.cases_in(*HELD_OUT_SPLITS)]
        return (*self._passed_over(passed_over), *self._misspelt_names())

    def _disagreement(self) -> RefusedError | None:
        sources = [*self._lists, self._layout]
        own = [source for source in sources if source.is_own]
        others = [source for source in sources if not source.is_own]
        for rivals, overruled in ((own, ()), (others, self._declared)):
            disputed = disputed_cases(rivals).union(*(source.contradicted for source in rivals)).difference(overruled)
            if not disputed:
                continue
            involved = [source for source in rivals if not disputed.isdisjoint(source.splits)]
            names = [*names_of(self._description, involved), *(each.group for each in involved if not each.paths)]
            cases = listed((self._cases[position].name for position in sorted(disputed)), 3)
            cause = "the dataset puts cases into different splits"
            choices = [self._choice_among(source, involved) for source in involved if not source.contradicted]
            lines = listed([*dict.fromkeys(choices[:3]), setting(_KEY, NO_SPLIT[0])], separator=", or ")
            remedy = f"keep each case in one split, or choose in {DESCRIPTION} with {lines}"
            return ExplainedError(
                Reason.MALFORMED,
                cause,
                f"{cause} ({cases}, in {listed(names, 3)})",
                f"correct that, or {_CHOOSE}",
                remedy,
            )
        return None

    def _choice_among(self, source: Source, rivals: Sequence[Source]) -> str:
        """Return the line of dataset.json that follows only one of the `rivals`."""
        if source.column and sum(other.paths == source.paths for other in rivals) > 1:
            return setting("splitColumn", source.column)
        return setting(_KEY, names_of(self._description, [source]) or FOLDERS[0])

    def _line_with(self, *added: Source) -> str:
        """Return the line of dataset.json that follows the present lists, and those that are `added`."""
        return setting(_KEY, names_of(self._description, [*self._lists, *added]) or FOLDERS[0])

    def _unfollowed_split(self) -> RefusedError | None:
        stopping = list(filter(self._stops, self._unfollowed))
        if not stopping:
            return None
        verdict = stopping[0].verdict
        stopping = [source for source in stopping if source.verdict is verdict]
        cause = f"a file that looks like a split {verdict.value}"
        paths = {path for source in stopping for path in source.paths}
        others = [source for source in self._lists if paths.isdisjoint(source.paths)]
        line = setting(_KEY, names_of(self._description, others) or FOLDERS[0])
        ignoring = f"add {line} to {DESCRIPTION} to ignore it"
        remedy = f"list its cases in a {SPLIT} and remove it, or {ignoring}"
        if all(source.splits for source in stopping):
            remedy = f"{ignoring}, or {self._line_with(*stopping)} to follow it"
        explanation = f"{cause} ({listed(names_of(self._description, stopping), 3)})"
        return ExplainedError(Reason.MALFORMED, cause, explanation, _CHOOSE, remedy)

    def _stops(self, source: Source) -> bool:
        if source.verdict is Verdict.INCIDENTAL:
            return False
        if source.verdict is Verdict.STRAY:
            has_whole_split = self._held_out or any(each.is_complete for each in self._lists)
            return self._matters(source) and not has_whole_split
        held_out = source.cases_in(*HELD_OUT_SPLITS, Split.UNUSED)
        if not (held_out or source.unplaced):
            return self._matters(source)
        named = held_out | source.unplaced
        if source.verdict is Verdict.CODED:
            # Imagenette's column is_valid only repeats its folders.
            named = {at for at in held_out if self._cases[at].split is not source.splits[at]}
        # Where split.json or dataset.json has settled a case, no other file could change its split.
        is_whole = Split.VALIDATION in self._held_out
        settled = {at for at, splits in self._declared.items() if is_whole or splits != {Split.UNDECIDED}}
        return source.is_own or not named & self._labelled <= settled

    def _matters(self, source: Source) -> bool:
        """Return whether following a source could change who trains, or who is scored."""
        if source.unplaced:
            return not self._trained.isdisjoint(source.unplaced)
        if not source.splits:
            promised = set(source.absent.values()).intersection(HELD_OUT_SPLITS)
            # If nothing shows which split it holds, any held-out case makes up for it.
            return source.is_own or not (promised <= self._held_out if promised else self._held_out)
        if source.is_complete and not self._trained <= source.splits.keys():
            return True
        if not self._trained.isdisjoint(source.cases_in(Split.UNUSED)):
            return True
        held_out = source.cases_in(*HELD_OUT_SPLITS) & self._labelled
        return any(self._cases[position].split not in HELD_OUT_SPLITS for position in held_out)

    def _passed_over(self, sources: Sequence[Source]) -> list[SiteFinding]:
        if not sources:
            return []
        names = names_of(self._description, sources)
        message = "a file or a column has a word such as test or validation, and is not followed as a split"
        if all(source.splits and source.verdict is not Verdict.FOLLOWED for source in sources):
            remedy = "Add the first line to dataset.json if it is the split, or the second if it is not:"
            is_one_of_several = sources[0].column and any(each.paths == sources[0].paths for each in self._lists)
            first = setting("splitColumn", sources[0].column) if is_one_of_several else self._line_with(*sources)
        else:
            remedy = f"If it is the split, list its cases in a {SPLIT}. Otherwise add the last line to dataset.json:"
            first = listed(names)
        kept = [source for source in self._lists if source not in sources]
        ignoring = setting(_KEY, names_of(self._description, kept) or FOLDERS[0])
        return [SiteFinding.of(Code.SPLIT_NOT_APPLIED, len(names), message, remedy, hint=f"{first}\n{ignoring}")]

    def _misspelt_names(self) -> list[SiteFinding]:
        """Warn about held-out names that fit no case, if they may mean a case that trains because no list has it."""
        unlisted = self._trained.difference(*(source.splits for source in self._followed))
        for source in self._lists if unlisted else ():
            if names := [name for name, split in source.absent.items() if split in HELD_OUT_SPLITS]:
                message = "the split has names that fit no case, while cases that it does not list are trained on"
                remedy = "Correct these names, or remove those of cases that this site does not have:"
                hint = f"{listed(names_of(self._description, [source]))}: {listed(names, 3)}"
                return [SiteFinding.of(Code.SPLIT_NOT_APPLIED, 1, message, remedy, hint=hint)]
        return []
