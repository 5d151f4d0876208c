"""Choose a job's final model among models that different sites have made and scored.

A model's sites are those of the round that made it. Of two models, the one that lacks fewer sites is preferred, because
a site that is away cannot report how much a model has forgotten of it. Otherwise the scores decide, at the sites that
have scored both. With every site in every round, this is the model with the best score, or the last one if
the plan has `keeps_last_model`.

A withheld score is unknown, because `minCases` withholds nearly perfect scores as well as poor ones.

A model wins by its sites only while it, or a model that it has beaten by score, has had half of the rounds so far.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import reduce

from fedward_protocol.classifier import is_catching_up, is_untrained
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Plan
from fedward_protocol.scores.overall import is_gain, is_kept, is_outdated
from fedward_server import events
from fedward_server.scores import Evaluated, combine, has_score, scores_only_healthy

_FEW_ROUNDS = 2
"""An absence of so many rounds is brief, and models that are so far apart are equally far trained."""


@dataclass(frozen=True, slots=True)
class Attendance:
    """The number of rounds in which a site's update was aggregated, and the last of them."""

    rounds: int = 0
    last: int = 0

    def has_lapsed(self, round_number: int) -> bool:
        """Return whether the site, unless it returns, is away by that round for longer than it has trained.

        It then no longer holds the choice back, so that an early departure does not freeze the job.
        """
        return round_number - self.last > self.rounds


@dataclass(frozen=True, slots=True)
class Candidate:
    """A model with its sites and its validation.

    Attributes:
        last_rounds: By site, the last round up to the model's in which its update was aggregated, or 0.
        refused: The sites whose updates arrived in its round, but were left out.
        reports: The validations, by site. A site may have answered without a score.
        scored: The sites whose reports have a score.
        score: The plan's metric over these sites.
        beaten_round: The round of the latest model that has lost to this one by its score.
        void_rounds: How many rounds in a row, up to its own, have left the model as it was.
    """

    model: events.Model
    last_rounds: Mapping[str, int]
    refused: frozenset[str] = frozenset()
    reports: Mapping[str, Evaluated] = field(default_factory=dict)
    scored: frozenset[str] = frozenset()
    score: float | None = None
    beaten_round: int = 0
    void_rounds: int = 0

    @property
    def round(self) -> int:
        return self.model.round

    @property
    def trained_round(self) -> int:
        """The round that made the model's weights."""
        return self.round - self.void_rounds

    @property
    def sites(self) -> ModelSites:
        """The sites that made the model, the job's other ones, and those that scored it."""
        trained = []
        missing = {}
        for site, last_round in self.last_rounds.items():
            if self.lacks(site):
                missing[site] = last_round
            elif last_round:
                trained.append(site)
        scored = tuple(site for site in self.last_rounds if site in self.scored)
        return ModelSites(trained=tuple(trained), missing=missing, scored=scored)

    @property
    def forgotten(self) -> frozenset[str]:
        """The sites that had not trained yet when the model was made, or had been away more than briefly."""
        forgotten = set()
        for site, last_round in self.last_rounds.items():
            if not self.lacks(site):
                continue
            if last_round == 0 or self.trained_round - last_round > _FEW_ROUNDS:
                forgotten.add(site)
        return frozenset(forgotten)

    def was_absent(self, site: str) -> bool:
        """Return whether the model lacks a site because its update did not arrive."""
        return self.lacks(site) and site not in self.refused

    def lacks(self, site: str) -> bool:
        """Return whether the model was made in a round without this training site."""
        return self.last_rounds.get(site, self.round) < self.trained_round

    def with_reports(self, reports: Mapping[str, Evaluated], plan: Plan) -> Candidate:
        """Return a copy that has these validations, in the plan's order so that every replay gives the same sums."""
        metric = plan.evaluation.metric
        ordered = {site: reports[site] for site in plan.sites if site in reports}
        score = combine(list(ordered.values()), [metric]).get(metric) if metric else None
        if scores_only_healthy(list(ordered.values()), metric):
            # Only a model with false positives has a score there, so it would win over one without any.
            score = None
        scored: frozenset[str] = frozenset()
        if score is not None:
            scored = frozenset(site for site, report in ordered.items() if has_score(report, metric))
        return replace(self, reports=ordered, scored=scored, score=score)

    def score_at(self, sites: Set[str], metric: str) -> float | None:
        """Return the score over the validation patients of just these sites."""
        if sites == self.scored:
            return self.score
        reports = [report for site, report in self.reports.items() if site in sites]
        return combine(reports, [metric]).get(metric)


class Verdict(Enum):
    """How a newer model compares with an older one."""

    BETTER = auto()
    """It lacks fewer sites, or has the better score."""
    EQUAL = auto()
    WORSE = auto()
    LACKING = auto()
    """It lacks more sites, whatever its score."""
    UNKNOWN = auto()
    """No site has scored both."""

    @property
    def replaces(self) -> bool:
        """Whether the newer model is preferred. In doubt it is, because it was trained longer."""
        return self not in (Verdict.WORSE, Verdict.LACKING)


@dataclass(frozen=True, slots=True)
class Terms:
    """The terms on which two models are compared.

    Attributes:
        present: The sites that a model should not lack.
        revoked: The sites whose scores no longer count.
        rounds: The number of rounds so far, which bounds the age of a model that wins by its sites.
        unavoidable: How many of the present sites every recent model has forgotten. Only
            `SelectionRules.SITES` has this allowance, instead of the bound.
        suspects_withheld: Whether a program's withheld score counts against a model, as it does before
            `SelectionRules.WITHHELD_IS_UNKNOWN`.
    """

    plan: Plan
    present: frozenset[str]
    revoked: frozenset[str]
    unavoidable: int = 0
    rounds: int = 0
    suspects_withheld: bool = False

    def compare(self, older: Candidate, newer: Candidate) -> Verdict:
        """Compare two models by their sites, and then by their scores."""
        if by_sites := self._compare_sites(older, newer):
            return by_sites
        # Scores are comparable only on the same patients.
        common = (older.scored & newer.scored) - self.revoked
        before = older.score_at(common, self.plan.evaluation.metric)
        after = newer.score_at(common, self.plan.evaluation.metric)
        if before is None or after is None:
            return Verdict.UNKNOWN
        return _compare_scores(before, after, self.plan)

    def prefer(self, older: Candidate, newer: Candidate) -> Candidate:
        """Return the better of two models."""
        return newer if self.compare(older, newer).replaces else older

    def is_too_early(self, candidate: Candidate) -> bool:
        """Return whether a model has had too few rounds to win by its sites.

        Without this bound, the first rounds would win wherever some site is always away.
        """
        return is_outdated(max(candidate.round, candidate.beaten_round), self.rounds)

    def reserve(self, best: Candidate, candidates: Collection[Candidate]) -> Candidate | None:
        """Return the best of the trained models that have other sites than `best`."""
        if self.plan.model.local:
            return None  # the sites would no longer have its local layers
        others = [model for model in candidates if model.trained_round > 0 and model.forgotten != best.forgotten]
        if not others:
            return None
        return reduce(self.prefer, _oldest_first(others))

    def _compare_sites(self, older: Candidate, newer: Candidate) -> Verdict | None:
        """Compare two models by how many of the present sites they lack; return None if that does not decide."""
        if older.trained_round == 0 and self.plan.model.initial is None:
            return None  # untrained weights are fitted to no site, and must not displace a trained model for that
        if older.trained_round == 0:
            # No round has made the weights of `model.initial`, so they lack the sites that have not validated them.
            older_lacks = len(self.present - older.reports.keys())
        else:
            older_lacks = len(older.forgotten & self.present)
        older_lacks = max(older_lacks, self.unavoidable)
        newer_lacks = max(len(newer.forgotten & self.present), self.unavoidable)

        # In a large federation some site misses nearly every round, so smaller gaps lapse with the older model's age.
        if older_lacks == newer_lacks and not is_outdated(older.round, newer.round):
            older_lacks = self._count_gaps(older, newer)
            newer_lacks = self._count_gaps(newer, older)

        if newer_lacks < older_lacks:
            return Verdict.BETTER
        if newer_lacks > older_lacks and not self.is_too_early(older):
            return Verdict.LACKING
        return None

    def _count_gaps(self, candidate: Candidate, other: Candidate) -> int:
        return sum(self._is_gap(site, candidate, other) for site in self.present)

    def _is_gap(self, site: str, candidate: Candidate, other: Candidate) -> bool:
        """Return whether a model may be worse at a site than the other model, without the scores showing it."""
        if candidate.lacks(site) and not other.lacks(site):
            return not self._is_unharmed(site, candidate, other)
        if self.plan.keeps_last_model:
            return False  # no score would have counted against the model
        if site in candidate.scored or site not in other.scored:
            return False
        if site in candidate.reports:
            return self.suspects_withheld and self._may_hide_poor_score(site, other)
        # A site that was away for the validation only is no reason to give up many rounds of training.
        return abs(candidate.round - other.round) <= _FEW_ROUNDS

    def _may_hide_poor_score(self, site: str, other: Candidate) -> bool:
        """Return whether a site that has answered without a score may have found a model worse than the other one.

        `minCases` can withhold a program's scores because they are poor. For a built-in task the labels decide that.
        Healthy patients have a Dice, of 0, only after a false positive, so a model without a score is better there.
        """
        return not self.plan.model.is_built_in and other.score_at({site}, self.plan.evaluation.metric) != 0

    def _is_unharmed(self, site: str, candidate: Candidate, other: Candidate) -> bool:
        """Return whether a site that missed a model's round has validated it, and found it no worse than the other."""
        if site not in candidate.scored or site in candidate.forgotten:
            return False
        evaluation = self.plan.evaluation
        own = candidate.score_at({site}, evaluation.metric)
        rival = other.score_at({site}, evaluation.metric)
        return own is not None and is_kept(own, rival, evaluation.direction)


def _oldest_first(candidates: Iterable[Candidate]) -> list[Candidate]:
    return sorted(candidates, key=lambda candidate: candidate.round)


def _compare_scores(before: float | None, after: float, plan: Plan) -> Verdict:
    if plan.keeps_last_model or is_gain(after, before, plan.evaluation.direction):
        return Verdict.BETTER
    if is_kept(after, before, plan.evaluation.direction):
        return Verdict.EQUAL
    return Verdict.WORSE


def _has_recent_validation(model_round: int, plan: Plan) -> bool:
    """Return whether the plan validates this model, or an earlier one that has had at least half its rounds."""
    for earlier_round in range(model_round + 1):
        if not is_outdated(earlier_round, model_round) and plan.validates(earlier_round):
            return True
    return False


@dataclass(frozen=True, slots=True)
class Selection:
    """The models that can still become a job's final model.

    Attributes:
        rules: The rules that the journal has recorded with its latest model.
        recently_forgotten: Each set of sites that a model of the later half of the rounds so far has forgotten, with
            the round of the last such model. Only `SelectionRules.SITES` needs it.
        finalist: The latest model that no earlier one beats by its sites. The last validation takes it.
        fallback: The model that is final if no score selects one. Without it, the finalist is.
        best: The best of the validated models.
        reserve: The best validated model with other sites than `best`. It takes over if a site lapses or returns.
        without_gain: The number of consecutive validations that have brought no gain on equal terms.
    """

    rules: events.SelectionRules = events.SELECTION_RULES
    attendance: Mapping[str, Attendance] = field(default_factory=dict)
    recently_forgotten: Mapping[frozenset[str], int] = field(default_factory=dict)
    latest: Candidate | None = None
    finalist: Candidate | None = None
    fallback: Candidate | None = None
    best: Candidate | None = None
    reserve: Candidate | None = None
    without_gain: int = 0

    @property
    def compares_sites(self) -> bool:
        """Whether a model's sites count, and not only its overall score."""
        return self.rules >= events.SelectionRules.SITES

    @property
    def chosen(self) -> Candidate | None:
        """The model that is final if the job ends now."""
        return self.best or self.fallback or self.finalist

    @property
    def locally_kept(self) -> Candidate | None:
        """The one model, beside the last two, whose local layers the sites keep. That of round 0 has none."""
        return self._trained_best or self.fallback or self.finalist

    @property
    def _trained_best(self) -> Candidate | None:
        return self.best if self.best is not None and self.best.round > 0 else None

    @property
    def models(self) -> list[events.Model]:
        """The models whose files are needed."""
        candidates = (self.finalist, self.fallback, self.best, self.reserve)
        return [candidate.model for candidate in candidates if candidate is not None]

    def with_model(
        self, made: events.ModelMade, counted: Collection[str], plan: Plan, revoked: frozenset[str]
    ) -> Selection:
        """Return the selection after a model was made in a round with the updates of the sites `counted`."""
        number = made.model.round
        refused = frozenset(site for site, measure in made.measures.items() if measure.is_refused)
        attendance = {site: self.attendance.get(site, Attendance()) for site in plan.training_sites}
        for site in counted:
            if site not in refused:
                attendance[site] = Attendance(attendance[site].rounds + 1, number)
        last_rounds = {site: attended.last for site, attended in attendance.items()}
        latest = Candidate(made.model, last_rounds, refused)
        if not counted and self.latest is not None:
            latest = replace(self.latest, model=made.model, void_rounds=self.latest.void_rounds + 1)
        forgotten = {sites: last for sites, last in self.recently_forgotten.items() if not is_outdated(last, number)}
        forgotten[latest.forgotten] = number
        updated = replace(self, attendance=attendance, recently_forgotten=forgotten, latest=latest)

        # The finalist and the fallback are needed only at the end, so what counts is who will have lapsed by then.
        terms = updated._terms(plan.rounds.count, plan, revoked)
        finalist = self._choose_finalist(latest, terms)
        if plan.model.local and self._trained_best is not None and finalist.round < number:
            # Sites keep the local layers of only one earlier model, so either the best one or the finalist must go.
            if not _has_recent_validation(finalist.round, plan):
                updated = replace(updated, best=None, without_gain=0)
            elif finalist.round < number - 1:
                finalist = self._trained_best.with_reports({}, plan)
                if terms.is_too_early(finalist):
                    finalist = latest
        return replace(updated, finalist=finalist, fallback=self._choose_fallback(made, finalist, terms))

    def _choose_finalist(self, latest: Candidate, terms: Terms) -> Candidate:
        """Return the latest model, unless it lacks more sites than the finalist so far."""
        if not self.compares_sites or self.finalist is None or self.finalist.trained_round == 0:
            return latest
        # Training can also end early, just after a site has missed a round.
        recent = set()
        for site, last_round in latest.last_rounds.items():
            if last_round and latest.round - last_round <= _FEW_ROUNDS:
                recent.add(site)
        present = terms.present | (recent - terms.revoked)
        return replace(terms, present=present).prefer(self.finalist, latest)

    def _choose_fallback(self, made: events.ModelMade, finalist: Candidate, terms: Terms) -> Candidate | None:
        """Return the fallback: the finalist of the plan's fallback round, or a later one that has more sites."""
        if made.is_fallback:
            return finalist
        if not self.compares_sites or self.fallback is None or not terms.plan.validates(made.model.round):
            return self.fallback
        if len(finalist.forgotten & terms.present) < len(self.fallback.forgotten & terms.present):
            return finalist
        return self.fallback

    def _terms(self, number: int, plan: Plan, revoked: frozenset[str]) -> Terms:
        """Return the terms without the sites that have lapsed by this round."""
        lapsed = {site for site, attended in self.attendance.items() if attended.has_lapsed(number)}
        present = frozenset(self.attendance) - lapsed - revoked
        suspects_withheld = self.rules < events.SelectionRules.WITHHELD_IS_UNKNOWN
        if self.rules >= events.SelectionRules.BOUNDED_AGE:
            rounds = self.latest.round if self.latest else 0
            return Terms(plan, present, revoked, rounds=rounds, suspects_withheld=suspects_withheld)
        unavoidable = min(len(sites & present) for sites in self.recently_forgotten)
        return Terms(plan, present, revoked, unavoidable, suspects_withheld=suspects_withheld)

    def with_validation(
        self, validated: Candidate, reports: Mapping[str, Evaluated], plan: Plan, revoked: frozenset[str]
    ) -> Selection:
        """Return the selection after the sites have validated a model, which they may have validated before."""
        kept = [candidate for candidate in (self.best, self.reserve) if candidate is not None]
        earlier_reports = next((candidate.reports for candidate in kept if candidate.round == validated.round), {})
        new = validated.with_reports({**earlier_reports, **reports}, plan)
        begins_anew = self.rules >= events.SelectionRules.HEAD_BEGINS_ANEW
        skips_untrained = begins_anew or (self.rules >= events.SelectionRules.TRAINED and plan.model.initial is None)
        if skips_untrained and is_untrained(plan, new.trained_round):
            return self
        if new.score is None or self.latest is None:
            return self
        if not self.compares_sites:
            return self._with_overall_score(new, new.score, plan)

        rivals = _oldest_first(candidate for candidate in kept if candidate.round != new.round)
        if not rivals:
            return replace(self, best=new, reserve=None, without_gain=0)

        # A site may have lapsed or returned since the last validation, so the reserve can now beat the best model.
        terms = self._terms(self.latest.round, plan, revoked)
        holder = reduce(terms.prefer, rivals)
        without_gain = self.without_gain if holder is self.best else 0

        best = terms.prefer(*_oldest_first((holder, new)))
        verdict = terms.compare(holder, new)
        if holder.trained_round > 0 and self._yields_to_finalist(new, self._terms(plan.rounds.count, plan, revoked)):
            best = holder
            verdict = Verdict.LACKING

        if verdict is Verdict.WORSE and best is holder:
            # An early peak is not too early, because the longer training has been tried.
            best = replace(best, beaten_round=max(best.beaten_round, new.round))

        # Only a comparison on equal terms counts for early stopping.
        if verdict is Verdict.BETTER or (begins_anew and is_catching_up(plan, best.trained_round)):
            without_gain = 0
        elif verdict in (Verdict.EQUAL, Verdict.WORSE):
            without_gain += 1
        return replace(self, best=best, reserve=terms.reserve(best, [*rivals, new]), without_gain=without_gain)

    def _with_overall_score(self, new: Candidate, score: float, plan: Plan) -> Selection:
        """Choose by the overall score alone, as `SelectionRules.OVERALL_SCORE` does."""
        verdict = _compare_scores(self.best.score if self.best else None, score, plan)
        best = new if verdict.replaces else self.best
        without_gain = 0 if verdict is Verdict.BETTER else self.without_gain + 1
        return replace(self, best=best, without_gain=without_gain)

    def _yields_to_finalist(self, new: Candidate, terms: Terms) -> bool:
        """Return whether a model lacks a site that has not scored it, although the finalist has that site.

        The other sites alone would let it displace an early peak, and the finalist would then displace it in turn.
        This holds only if the best model has met a rival of about the finalist's age.
        """
        finalist = self.finalist
        if finalist is None or finalist.round >= new.round or not _has_recent_validation(finalist.round, terms.plan):
            return False
        without_report = terms.present - new.reports.keys()
        return any(new.lacks(site) and not finalist.lacks(site) for site in without_report)

    def wins_by_withholding(self, last: Candidate, reports: Mapping[str, Evaluated], plan: Plan) -> bool:
        """Return whether the best model would stay final only because the last model's scores are withheld."""
        best = self.best
        if self.rules < events.SelectionRules.WITHHELD_IS_UNKNOWN or best is None or best.round >= last.round:
            return False
        metric = plan.evaluation.metric
        if any(metric in report.metrics or has_score(report, metric) for report in reports.values()):
            return False
        if best.scored.isdisjoint(reports):
            return False  # the sites that release scores are away
        # If the validation before was worse, as after early stopping, the scores have shown that the peak is past.
        later_rounds = range(best.beaten_round + 1, last.round)
        return not best.beaten_round or any(map(plan.validates, later_rounds))

    def settled(self, plan: Plan) -> Selection:
        """Return a selection in which the chosen model is final, whatever its next scores are."""
        chosen = self.chosen and self.chosen.with_reports({}, plan)
        return replace(self, fallback=chosen, best=None, reserve=None)

    def without_scores(self, plan: Plan) -> Selection:
        """Return the selection as if no model had been validated."""
        finalist = self.finalist
        if plan.model.local and self._trained_best is not None:
            finalist = self.latest  # the sites have kept the best model's local layers, and not the finalist's
        return replace(self, finalist=finalist, best=None, reserve=None, without_gain=0)
