"""Arrange a run's scores in the tables that terminal, report and model card share."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from functools import cached_property

from fedward_cli.records import SPLITS, Result, Score, Split, scores_of
from fedward_cli.records.confusion import POOLED, PREDICTIVE_VALUES, confusions
from fedward_cli.records.derived import has_exclusive_classes, mean_of_classes
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.scores import CALIBRATION_INTERCEPT, CALIBRATION_SLOPE, ScoreOfCases, ScoreOfPatients
from fedward_cli.report import partial, presence, wording
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_cli.report.wording import MIXED, figure, title, unmixed
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores import brats
from fedward_protocol.scores.clinical import CLINICAL, FALSE_LESIONS
from fedward_protocol.scores.known_metrics import by_relevance, is_quality, split_name
from fedward_protocol.scores.presence import FALSE_ALARMS, FOUND_HD95, MISSED
from fedward_protocol.scores.region_metrics import MEASURES, auxiliary_among

ALL_SITES = "all sites"
OF_PATIENTS = "metric, averaged within each patient"
_MORE_COLUMNS = 2
_MAX_SITE_COLUMNS = 4
_DISTANCES = (FOUND_HD95, "hd95", "surface_dice")
_CALIBRATION = (CALIBRATION_INTERCEPT, CALIBRATION_SLOPE)


class SplitScores:
    """A run's scores on one split, such as validation or test, with methods that arrange them in tables.

    Attributes:
        term: The split's name for a reader, such as "held-out test".
        metrics: The metrics' names, the most relevant first. `presence` explains those of a segmentation.
        clinical: The clinical scores of a built-in segmentation, which are the last of `metrics`.
        main: The (metric, label) that the report leads with, or the most relevant metric if this split lacks that one.
        summed: The sites whose tests have left in a secure sum, so that they have only rounded main scores.
        partial: The scores of several sites together that other sites have withheld.
        matrices: A classifier's confusion matrices, by site and label.
    """

    def __init__(self, split: Split, scores: list[Score], result: Result) -> None:
        self.split = split
        self.term = wording.split_term(split, result)
        self.meaning = wording.meaning(split, result)
        self.case_noun = result.case_noun
        self._result = result
        self.has_false_positives = any(
            score.value for score in scores if score.metric == FALSE_ALARMS and score.statistic != "gain"
        )
        scores = [presence.as_shown(score, result) for score in presence.without_rates_of_the_ill(scores, result)]
        self._all = {(each.site, each.metric, each.label): each for each in scores if each.statistic != "gain"}
        tested = result.sites_of(split) if split != "validation" else ()
        self.summed = [site.name for site in tested if site.name in result.summed_sites]
        self.sites = list(dict.fromkeys([*self.summed, *(site for site, _, _ in self._all if site)]))
        self.partial = [presence.as_shown(score, result) for score in result.partial_scores if score.split == split]
        self._scores = {key: score for key, score in self._all.items() if self._is_shown(score)}
        self._gains = _without_second_names([each for each in scores if each.statistic == "gain"])
        self.matrices = {(site, label): each for (_, site, label), each in confusions(scores).items()}
        chosen = split_name(result.main_metric, result.regions)
        if self.get("", *chosen) is None and self.get("", MIXED.get(chosen[0], ""), chosen[1]):
            chosen = (MIXED[chosen[0]], chosen[1])
        reported = {metric for site, metric, _ in self._scores if site or not metric.endswith(OF_SITES)}
        reported = reported or {chosen[0]}  # all scores can be partial, or withheld
        shown = reported.difference(auxiliary_among(reported) if result.regions else _CALIBRATION if result.roc else ())
        if result.regions and self.is_healthy(""):
            shown &= {FALSE_ALARMS, FALSE_LESIONS}
            chosen = (FALSE_ALARMS, "")
        clinical = (name for metric in CLINICAL for name in (metric, MIXED.get(metric, "")))
        self.clinical = [metric for metric in clinical if result.regions and metric in shown]
        self.metrics = [*by_relevance((shown or reported).difference(self.clinical), chosen[0]), *self.clinical]
        self._is_chosen = self.get("", *chosen) is not None
        # Another metric must not become the headline because sites have withheld the main one.
        self._is_withheld = not self._is_chosen and partial.has_figure([*scores, *self.partial], *chosen)
        is_at_a_site = any(self.get(site, *chosen) for site in self.sites)
        self.main = chosen if self._is_chosen or is_at_a_site else (self.metrics[0], "")

    def _is_shown(self, score: Score) -> bool:
        """Return False for a segmentation's score that would mislead. `tables/scores.csv` still has it."""
        if not self._result.regions:
            return True
        measure = unmixed(score.metric)
        if measure == MISSED:
            return False  # it stands beside the distance
        if measure in _DISTANCES and not score.site and wording.has_several_units(self._result):
            return False
        if measure == score.metric:
            return True
        if (score.site, measure, score.label) in self._all or self.is_healthy(score.site, score.label):
            return False
        # The penalties of false positives would make up most of a distance.
        return measure != "hd95" or not self.has_false_positives

    def get(self, site: str, metric: str, label: str = "") -> Score | None:
        """Return a site's score, or the score of all sites together if `site` is empty; None if there is none."""
        return self._scores.get((site, metric, label)) or self._scores.get((site, name_of_mean(metric), label))

    def find(self, site: str, metric: str, label: str = "") -> Score | None:
        """Return a score as `get` does, even if this split's own tables leave it out."""
        return self._all.get((site, metric, label)) or self.get(site, metric, label)

    def pooled(self, metric: str, label: str = "") -> Score | None:
        """Return the overall score, or else that of the sites which have released it. It may only cause a warning."""
        key = (metric, label)
        of_some = (each for each in self.partial if (each.metric, each.label) == key and each.statistic != "gain")
        return self.get("", metric, label) or next(of_some, None)

    def mixed(self, site: str, metric: str, label: str = "") -> Score | None:
        """Return a score with the false positives in it, as the sites send it, even if no table shows it."""
        return self.find(site, MIXED.get(metric, ""), label) or self.find(site, metric, label)

    def is_healthy(self, site: str, label: str = "") -> bool:
        """Return whether no case of a site, or of all sites, has a segmentation's region, or any of its regions."""
        if (site, FALSE_ALARMS, label) not in self._all:
            return False
        if any((name, "dice", label) in self._all for name in ([site] if site else self.sites)):
            return False
        dice = self._all.get((site, MIXED["dice"], label))
        return dice is None or dice.value == 0

    def basis(self, score: Score) -> str:
        """Return a phrase on whom a score covers, and how it was combined over the sites."""
        if missed := self._missed(score):
            return f"{wording.basis(score)}, where found; {missed}"
        has_healthy = bool(self._result.regions) and ("", FALSE_ALARMS, score.label) in self._all
        is_exact_mean = score.metric in MEASURES and score.statistic == "mean" and score.patients
        if has_healthy and (score.metric == FALSE_ALARMS or is_exact_mean):
            return presence.basis(score, self._result)
        if score.statistic == "mean of classes" and self.may_withhold and self._result.decision_rule:
            scored = sum(bool(self.get(score.site, AUC, label)) for label in self.labels)
            return wording.basis(score) + partial.of_classes(scored, len(self._result.decision_rule.labels))
        return wording.basis(score)

    def cell(self, score: Score | None) -> str:
        """Return a score for a table. A false-positive rate states its own size, because it covers other cases."""
        if score and self._result.regions and score.metric == FALSE_ALARMS:
            rate, size = figure(score), wording.size(score)
            return rate.extended(f"{rate}, {size}", size.note, n=size.numbers.get("value"))
        if score and (missed := self._missed(score)):
            return figure(score).extended(f"{figure(score)}, {missed}", missed.note, **missed.numbers)
        return figure(score)

    def _missed(self, score: Score) -> Figure | None:
        """Return how many structures a distance of the found ones leaves out; None for any other score."""
        missed = self._all.get((score.site, MISSED, score.label))
        return presence.show_missed(missed) if missed and self._result.regions and score.metric == FOUND_HD95 else None

    @property
    def may_withhold(self) -> bool:
        """Whether `minCases` can be why one of the split's sites lacks a score."""
        return any(site.may_withhold for site in self._result.sites if site.name in self.sites)

    @property
    def mixed_note(self) -> str:
        """A sentence that explains the mixed Dice, if the split has no other one for some site or label."""
        return presence.MIXED_DICE if self._result.regions and MIXED["dice"] in self.metrics else ""

    @property
    def lacks_hd95(self) -> bool:
        """Whether the sites have sent an HD95 of which no overall figure can be shown."""
        is_shown = self.get("", "hd95") or self.get("", MIXED["hd95"])
        return self.mixed("", "hd95") is not None and not is_shown and not self.is_healthy("")

    def ranks(self, metric: str, label: str) -> bool:
        """Return whether the sites' scores can be compared. A mixed one depends on the share of healthy patients."""
        if not self._result.regions:
            return True
        measure = unmixed(metric)
        if measure in _DISTANCES and wording.has_several_units(self._result):
            return False
        return not any(self.get(site, MIXED.get(measure, ""), label) for site in self.sites)

    @property
    def site_columns(self) -> list[tuple[str, str]]:
        """The (metric, label) that even the shortest table of sites shows: the main score in each of its forms."""
        metric, label = self.main
        if not self._result.regions:
            return [self.main]
        names = dict.fromkeys([unmixed(metric), MIXED.get(unmixed(metric), metric), FALSE_ALARMS])
        return [(name, label) for name in names if any(self.get(site, name, label) for site in self.sites)]

    @property
    def overall(self) -> list[Score]:
        """Each metric over all sites and labels."""
        return [score for metric in self.metrics if (score := self.get("", metric))]

    @property
    def shows_sites(self) -> bool:
        """Whether the sites' own scores add anything. A single site's do if the main score has no overall figure."""
        if len(self.sites) == 1:
            return self.get("", *self.main) is None
        return bool(self.sites)

    @property
    def of_labels(self) -> list[Score]:
        """The scores of single regions or classes over all sites."""
        return [score for (site, _, label), score in self._scores.items() if label and not site]

    @property
    def headline(self) -> Score | None:
        """The main score over all sites; None if the job names no metric and reports no known measure of quality."""
        if self._is_withheld:
            return None
        return self.get("", *self.main) if self._is_chosen or is_quality(self.main[0]) else None

    @property
    def why_no_headline(self) -> str:
        """The caveat of a main score that exists only for some sites; empty otherwise."""
        return partial.no_headline(self.term, self.name(*self.main)) if self._is_withheld else ""

    @property
    def missing_own_scores(self) -> str:
        """Sentences on the members of a secure sum that lack own scores, or those of some classes; empty if none do."""
        members = self._result.summed_test.members if self._result.summed_test else ()
        scored = {site for site, _, _ in self._all}
        silent = [site for site in self.summed if site in members and site not in scored]
        sentences = [partial.no_own_scores(silent)] if silent else []
        classes = [label for site, metric, label in self._all if label and (site, metric) == ("", AUC)]
        counts = {site: sum((site, AUC, label) in self._all for label in classes) for site in self.summed}
        if fewer := [f"{count} at {site}" for site, count in counts.items() if 0 < count < len(classes)]:
            sentences.append(f"A site's own AUC averages only some of the {len(classes)} classes: {', '.join(fewer)}.")
        return " ".join(sentences)

    def size(self, site: str, scores: Iterable[Score | None]) -> str:
        """Return whom a site's scores cover. Rounded scores have no counts, so the whole test stands in."""
        if site in self.summed:
            patients = self.tested_patients(site)
            return wording.count(patients, self._result.counted) if patients else UNKNOWN
        return next((wording.size(score) for score in scores if score), UNKNOWN)

    def tested_patients(self, site: str) -> int | None:
        """Return the number of test patients that a site has stated."""
        return next((each.test_patients for each in self._result.sites if each.name == site), None)

    def of_some_sites(self) -> Table:
        """Return a row for each partial score of the metrics that the split's tables show."""
        shown = [score for score in self.partial if self._is_shown(score) and partial.is_tabulated(score, self.partial)]
        return partial.table(shown, self.name)

    @property
    def selection(self) -> str:
        """A sentence that explains why the score that selected the model differs from the one in the validation table.

        The first counts each case once, and the second each patient or site. The text is empty if both are equal.
        """
        shown = self.get("", *self.main) if self._is_chosen and self.split == "validation" else None
        if shown is None or self._result.score is None or self._result.main_metric != self._result.metric:
            return ""
        selected = wording.number(self._result.score, shown)
        if selected == _value(shown):
            return ""
        if (curves := wording.curve_metric(unmixed(shown.metric), self._result)) != shown.metric:
            return f"The learning curves and checkpoint selection use the {self.name(curves, shown.label)}: {selected}."
        unit = "site" if shown.statistic == "mean of sites" else "patient"
        return (
            f"The learning curves and checkpoint selection average over cases, which gives {self.name(*self.main)} "
            f"{selected}. The {_value(shown)} reported here averages over {unit}s."
        )

    def compared(self, site: str, metric: str, label: str = "") -> Score | None:
        """Return a score as `get` does, but a mean of classes only over `shared_classes`, so that sites compare."""
        score = self.get(site, metric, label)
        if score is None or score.statistic != "mean of classes" or not self.shared_classes:
            return score
        of_classes = [self.get(site, metric, each) for each in self.shared_classes]
        are_exclusive = has_exclusive_classes(self._scores.values(), site)
        return mean_of_classes(list(filter(None, of_classes)), are_exclusive) if all(of_classes) else None

    def why_no_interval(self, score: Score) -> str:
        """Return a sentence that names the cause if a score has too few or too similar patients for an interval."""
        if score.low is not None or score.has_noise:
            return ""
        if score.statistic in ("mean of classes", "pooled"):
            of_classes = (self.get(score.site, score.metric, label) for label in self.labels)
            rare = [self.label_name(each.label) for each in of_classes if each and each.low is None]
            return wording.too_rare(rare, score.counted)
        return wording.no_spread(score.patients, score.counted) if score.patients else ""

    def compared_name(self, metric: str, label: str = "") -> str:
        """Return the name of the scores that `compared` returns."""
        score = self.get("", metric, label)
        if score is None or score.statistic != "mean of classes" or not self.shared_classes:
            return self.name(metric, label)
        if len(self.shared_classes) == 1:
            return self.name(metric, self.shared_classes[0])
        return f"{self.name(metric)} of shared classes"

    @cached_property
    def shared_classes(self) -> list[str]:
        """The classes that have an AUC at every site with an AUC; empty unless the sites differ in their classes."""
        lacking = {} if self._result.regions else self.labels_lacking()
        absent = {label for own in lacking.values() for label in own}
        return [label for label in self.labels if absent and label not in absent and self._is_at_a_site(label)]

    def _is_at_a_site(self, label: str) -> bool:
        return any(self.get(site, AUC, label) for site in self.sites)

    def worst(self, metric: str, label: str = "") -> Score | None:
        """Return the worst of the sites' scores; None with fewer than two, or if they cannot be ranked."""
        scores = [score for site in self.sites if (score := self.compared(site, metric, label))]
        direction = self._result.direction_of(metric)
        is_ranked = direction and len(scores) > 1 and self.ranks(metric, label)
        return min(scores, key=lambda score: direction * score.value) if is_ranked else None

    def title(self, metric: str) -> str:
        """Return a metric's name for people."""
        return wording.title_in(metric, self._result)

    def name(self, metric: str, label: str = "") -> str:
        """Return a metric's name for people, with its unit."""
        name = f"{self.title(metric)} of {self.label_name(label)}" if label else self.title(metric)
        return name + wording.in_unit(metric, self._result)

    def overview(self) -> Table:
        """Return a row for each metric, except those of `overview_of_patients`."""
        return self._overview("metric", [score for score in self.overall if not self.is_apart(score.metric)])

    def overview_of_patients(self) -> Table:
        """Return a row for each metric that counts patients, if the others count cases."""
        scores = [score for score in self.overall if self.is_apart(score.metric)]
        return self._overview(OF_PATIENTS, scores)

    def is_apart(self, metric: str) -> bool:
        """Return whether a metric counts patients beside a classifier's scores of cases, and needs its own table."""
        overall = self.get("", metric)
        scores = [overall] if overall else [self.get(site, metric) for site in self.sites]
        return bool(self.matrices) and any(score.averages_within_patients for score in scores if score)

    def _overview(self, heading: str, scores: list[Score]) -> Table:
        rows = [[self.name(score.metric), figure(score), self.basis(score)] for score in scores]
        has_intervals = any(score.low is not None for score in scores)
        return Table([heading, "value (95% CI)" if has_intervals else "value", "basis"], rows)

    def by_site(self) -> Table:
        """Return a table with a row for each site, and a column for each of the most relevant metrics."""
        of_sites = [metric for metric in self.metrics if any(self.get(site, metric) for site in self.sites)]
        of_sites = [metric for metric in of_sites if self.is_apart(metric) == self.is_apart(self.main[0])]
        first = self.site_columns or [self.main]
        columns = list(dict.fromkeys([*first, *((metric, "") for metric in of_sites)]))[: len(first) + _MORE_COLUMNS]
        rows = []
        for site in self.sites:
            scores = [self.compared(site, *column) for column in columns]
            rows.append([site, self.size(site, scores), *map(self.cell, scores)])
        header = ["site", "scored on", *(self.compared_name(*column) for column in columns)]
        return Table(header, rows).without_empty_columns()

    def by_label(self, *, with_sites: bool = False, without: Collection[str] = ()) -> Table:
        """Return a table with a row for each region or class.

        `with_sites` adds a column for each site, or one for the worst site if there are many. `without` names metrics
        to leave out.
        """
        in_other_tables = (*without, *_CALIBRATION, *PREDICTIVE_VALUES, *(POOLED + name for name in PREDICTIVE_VALUES))
        of_labels = {metric for _, metric, label in self._scores if label}
        metrics = by_relevance(of_labels.difference(in_other_tables, self.clinical))
        first = metrics[0] if metrics else "dice"
        is_classifier = "sensitivity" in metrics
        header = ["class", "positives"] if is_classifier else ["label", "scored on"]
        header += map(self.name, metrics)
        sites = self.sites if with_sites and len(self.sites) > 1 else []
        is_crowd = len(sites) > _MAX_SITE_COLUMNS
        header += [f"worst site's {title(first)}"] if is_crowd else [f"{title(first)}, {site}" for site in sites]
        rows = []
        for label in self.labels:
            counted = self.get("", "sensitivity" if is_classifier else first, label)
            counted = counted or self.get("", MIXED.get(first, ""), label)
            row = [self.label_name(label), wording.size(counted) if counted else UNKNOWN]
            row += [self.cell(self.get("", metric, label)) for metric in metrics]
            if is_crowd:
                worst = self.worst(first, label)
                row.append(_value(worst).extended(f"{_value(worst)} ({worst.site})", worst.site) if worst else UNKNOWN)
            else:
                row += [_value(self.get(site, first, label)) for site in sites]
            rows.append(row)
        return Table(header, rows)

    def clinical_by_site(self) -> Table:
        """Return the clinical scores with a row for each site. A single site gets none, as the overview has them."""
        return self._clinical_table("site", [(site, site, "") for site in self.sites])

    def clinical_by_label(self) -> Table:
        """Return the clinical scores with a row for each region, if there are several."""
        return self._clinical_table("label", [(self.label_name(label), "", label) for label in self.labels])

    def _clinical_table(self, heading: str, keys: list[tuple[str, str, str]]) -> Table:
        """Return a row for each (name, site, label) of `keys`, unless that would only repeat the overview."""
        rows = []
        is_new = False
        for name, site, label in keys:
            scores = [self.get(site, metric, label) for metric in self.clinical]
            is_new |= any(len(keys) > 1 or not self.get("", score.metric) for score in scores if score)
            rows.append([name, *map(figure, scores)])
        return Table([heading, *map(self.name, self.clinical)], rows if is_new else []).without_empty_columns()

    @property
    def labels(self) -> list[str]:
        """The regions or classes that have a score."""
        found = {label for _, _, label in self._scores if label}
        regions = [region for region in brats.LABELS if region in found]
        return regions + sorted(found - set(regions), key=_natural_order)

    @property
    def two_classes(self) -> tuple[str, str]:
        """The names of the negative and the positive class of a single yes-or-no prediction."""
        rule = self._result.decision_rule
        if rule is None or not rule.targets:
            return "negative", "positive"
        negative, positive = rule.targets[0].classes[:2]
        return negative, positive

    @property
    def unscored(self) -> tuple[str, str] | None:
        """A statement about the regions without a score and its remedy, if there are any."""
        scored = self.labels
        missing = [self.label_name(region) for region in self._result.regions if region not in scored]
        if not missing:
            return None
        if any(score.has_noise for score in self.overall):
            reason = "with noise, only a few labels with enough patients are scored, and only on the test set"
            return (f"no score for {', '.join(missing)}: {reason}", "") if len(self._result.regions) > 1 else None
        if not scored and not self.summed:
            return ("no score for single labels", "raise evaluation.maxMetrics, unless minCases withholds them")
        return f"no score for {', '.join(missing)}: found in no {self.term} case, or in fewer than minCases", ""

    def labels_lacking(self) -> dict[str, list[str]]:
        """Return the labels that other sites have scored, for each site that has scored only some of them."""
        metric, labels = ("dice", self._result.regions) if self._result.regions else (AUC, self.labels)
        names = (metric, MIXED.get(metric, ""))
        scored = {
            site: {each for each in labels for name in names if self.get(site, name, each)} for site in self.sites
        }
        anywhere = {region for own in scored.values() for region in own}
        return {site: sorted(anywhere - own) for site, own in scored.items() if own and own != anywhere}

    def gains(self) -> list[Score]:
        """Return the gains over training alone in the most relevant metric: first for all sites, then for each site."""
        own = [score for score in self._gains if not (self._result.regions and score.metric == FALSE_ALARMS)]
        # The members of a secure sum need not have a gain of their own.
        own = [score for score in own if score.site or self.summed]
        names = {(score.metric.removesuffix(OF_SITES), score.label) for score in own}
        if not names:
            return []
        metric, label = self.main if self.main in names else (by_relevance(name for name, _ in names)[0], "")
        found = [each for each in self._gains if (each.metric.removesuffix(OF_SITES), each.label) == (metric, label)]
        sites = [score for score in found if score.site]
        return found if len(sites) > 1 or self.summed else sites

    def false_positive_gain(self, gain: Score) -> Score | None:
        """Return the difference in the false-positive rate that belongs beside a gain in the Dice, if there is one."""
        rates = [each for each in self._gains if self._result.regions and each.metric == FALSE_ALARMS]
        return next((each for each in rates if each.site == gain.site), None)

    def gain_text(self, gain: Score) -> str:
        """Return a gain with its metric, followed by the difference in the false-positive rate if there is one."""
        text = f"{self.name(gain.metric, gain.label)} {figure(gain)}, {self.verdict(gain)}"
        if rate := self.false_positive_gain(gain):
            text += f"; {self.name(FALSE_ALARMS)} {figure(rate)}, {self.verdict(rate)}"
        return text

    def worth_joining(self) -> Table:
        """Return the table that compares the federated model with training alone, with a row for each of `gains`."""
        gains = self.gains()
        rows = []
        for gain in gains:
            alone = self.alone(gain)
            both = [alone, UNKNOWN if alone == UNKNOWN else _value(self._federated(gain))]
            everyone = "mean within sites" if gain.metric.endswith(OF_SITES) else ALL_SITES
            patients = Figure(str(gain.patients), value=gain.patients) if gain.patients else UNKNOWN
            rows.append([gain.site or everyone, patients, *both, figure(gain), self.verdict(gain)])
        difference = f"difference in {self.name(gains[-1].metric, gains[-1].label)}" if gains else ""
        header = ["site", f"{self._result.counted}s", "alone", "federated", difference, "federated is"]
        if any(rates := list(map(self.false_positive_gain, gains))):
            header.append(f"difference in {self.name(FALSE_ALARMS)}")
            rows = [[*row, self.cell(rate)] for row, rate in zip(rows, rates, strict=True)]
        return Table(header, rows)

    def _federated(self, gain: Score) -> Score | None:
        return self.find(gain.site, gain.metric, gain.label)

    def alone(self, gain: Score) -> str:
        """Return the formatted score of the model that was trained alone, or the placeholder for unknown."""
        joined = self._federated(gain)
        alone = self.value_alone(gain)
        return UNKNOWN if joined is None or alone is None else wording.number(alone, joined)

    def value_alone(self, gain: Score) -> float | None:
        """Return the score of the model that was trained alone: the federated model's score minus `gain`.

        It is None if the two weight their cases differently and cannot be subtracted.
        """
        joined = self._federated(gain)
        if joined is None or not _are_weighted_alike(joined, gain):
            return None
        return joined.value - gain.value

    def verdict(self, gain: Score) -> str:
        """Return a verdict such as "better" or "not clearly different" on the federated model.

        `gain` is its score minus that of a model which a site trained alone. The difference is clear only if its
        confidence interval excludes 0.
        """
        if gain.low is None or gain.high is None:
            return "undecided: no CI"
        if gain.low <= 0 <= gain.high:
            return "not clearly different"
        direction = self._result.direction_of(gain.metric.removesuffix(OF_SITES))
        if not direction:
            return "higher" if gain.value > 0 else "lower"
        return "better" if direction * gain.value > 0 else "worse"

    def label_name(self, label: str) -> str:
        """Return the name of a region or class for people."""
        return self._result.label_name(label)


def scoreboard(result: Result) -> list[SplitScores]:
    """Return the splits that have scores, the test first."""
    undeclared = result.sites_with(Trait.PATIENTS_UNDECLARED)
    of_cases = {"", *undeclared} if undeclared else set()
    scores = [ScoreOfCases(**dict(score)) if score.site in of_cases else score for score in scores_of(result)]
    scores = [score for score in scores if not result.is_of_scans(score)]  # `screening` shows those
    if result.case_noun == "patient":
        scores = [ScoreOfPatients(**dict(score)) for score in scores]
    measured = {score.split for score in scores if (score.site or score.has_noise) and score.statistic != "gain"}
    measured |= {score.split for score in result.partial_scores}
    if result.summed_test and result.summed_test.members:
        measured.add("test")
    return [
        SplitScores(split, [score for score in scores if score.split == split], result)
        for split in SPLITS
        if split in measured
    ]


def _without_second_names(gains: list[Score]) -> list[Score]:
    """Keep a segmentation's gains of the drawn regions if all sites have them, and otherwise the mixed ones."""
    sites: dict[tuple[str, str], set[str]] = defaultdict(set)
    for gain in gains:
        sites[gain.metric, gain.label].add(gain.site)

    def is_kept(gain: Score) -> bool:
        measure = unmixed(gain.metric)
        mixed = sites[MIXED.get(measure, ""), gain.label]
        drawn = sites[measure, gain.label]
        # A site of healthy patients has only the false-positive rate.
        is_whole = bool(drawn) and mixed <= drawn | sites[FALSE_ALARMS, gain.label]
        return is_whole == (gain.metric == measure)

    return list(filter(is_kept, gains))


def _are_weighted_alike(score: Score, gain: Score) -> bool:
    """Return whether a score and a gain weight the same cases alike, so that one can be subtracted from the other."""
    if score.cases != gain.cases or score.statistic == "mean of sites":
        return False
    return score.metric == AUC or (score.patients or score.cases) == gain.patients


def _value(score: Score | None) -> Figure:
    return wording.number(score.value, score) if score else Figure(UNKNOWN)


def _natural_order(name: str) -> str:
    return re.sub(r"\d+", lambda digits: digits[0].zfill(8), name)
