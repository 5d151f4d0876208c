"""The site's part in secure aggregation: the hub receives only the sum of all sites' updates.

The protocol is Bonawitz et al., CCS 2017, with the consistency check against a malicious hub. A site answers each step
of a round once: the answers are stored before they are sent, and repeated after an interruption.

If an update does not fit the hub's fixed-point ranges or its compaction, the site sends no value of it. The round's
steps then begin again with fresh keys, before any sum has been unmasked. A compaction is a question about one site's
update that the hub chooses, so the site answers only whether all of it holds, and only once in a round.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import math
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from shutil import rmtree

import numpy as np
from cryptography import x509
from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from google.protobuf.message import DecodeError
from pydantic import BaseModel, ConfigDict, JsonValue

from fedward_node.gateway.updates.weight_sums import Standing, factor_of, factor_of_first_attempt, mask_weights
from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.narrow_words import has_narrow_words
from fedward_protocol.normalisation import is_statistic, norm_of, weight_names
from fedward_protocol.pki import Certificate, Identity
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout, Values
from fedward_protocol.tied_tensors import read_aliases
from fedward_protocol.wire import federation_pb2 as pb

Step = pb.MaskingStep

_PREVIOUS = {Step.SHARE_KEYS: Step.ADVERTISE_KEYS, Step.MASK: Step.SHARE_KEYS, Step.UNMASK: Step.CHECK_CONSISTENCY}
_ECDSA = ec.ECDSA(hashes.SHA256())
_NONCE = bytes(12)  # each key encrypts one message
_LAST_SAMPLES = "samples"
"""The file, beside a job's secrets, with the number of samples of the site's last update."""


class _Round(BaseModel):
    """This site's secrets for one round of secure aggregation, and the hub's messages with the site's answers.

    They are kept in a file until the next round.
    """

    model_config = ConfigDict(ser_json_bytes="hex", val_json_bytes="hex")

    mask_key: bytes
    sharing_key: bytes
    signing_key: bytes
    seed: bytes
    repeat: int = 0
    weight: float | None = None
    """The site's expected weight, for the sums of `weight_sums`; None if its policy keeps that secret."""
    has_no_findings: bool = False
    steps: dict[int, bytes] = {}
    posts: dict[int, bytes] = {}

    def received(self, step: int) -> Mapping[str, bytes]:
        """Return the sites' messages that the hub forwarded in one step of secure aggregation, by site."""
        return pb.MaskingStep.FromString(self.steps[step]).posts

    def healthy_sites(self) -> set[str]:
        """Return the sites whose public keys ask for the sums of the weights."""
        posts = self.received(Step.SHARE_KEYS)
        return {site for site, post in posts.items() if pb.MaskingKeys.FromString(post).has_no_findings}


@dataclass(frozen=True, slots=True)
class MaskingReport:
    """What leaves with a masked update in the adaptive encoding; `federation.proto` describes the fields."""

    repeat: int
    weight: str = ""
    """In hexadecimal."""
    norm: float | None = None
    missing_bits: dict[str, int] = field(default_factory=dict)
    needs_full_encoding: bool = False

    @property
    def has_values(self) -> bool:
        return not (self.missing_bits or self.needs_full_encoding)

    def message(self) -> pb.MaskingReport:
        return pb.MaskingReport(
            repeat=self.repeat,
            weight=bytes.fromhex(self.weight),
            norm=self.norm,
            missing_bits=self.missing_bits,
            needs_full_encoding=self.needs_full_encoding,
        )


@dataclass(frozen=True, slots=True)
class MaskedUpdate:
    """An update with the random masks of secure aggregation added, as the aggregator receives it.

    Its values are 32-bit integers, which are stored as if they were fp32. Narrow ones have an empty lower half.

    Attributes:
        rounding: The random numbers that round narrow words; None if there are none.
        omitted: The tensors that the hub does not read. Omit them together with their masks: masked zeros would let a
            hub that names them to all sites but one read that site's values.
        report: None in the fixed encoding, which has `samples` and `weight` instead.
        spans: The only part that is sent of some tensors. The rest is omitted with its masks too.
    """

    update: BlockSource
    numbers: secagg.FixedPoint
    cases: int
    masks: Sequence[secagg.Mask]
    rounding: secagg.Mask | None
    omitted: frozenset[str] = frozenset()
    report: MaskingReport | None = None
    spans: Mapping[str, range] = field(default_factory=dict)

    @property
    def samples(self) -> int:
        """The site's number of training cases, with the random masks of secure aggregation added."""
        if self.report is not None:
            return 0
        return int(secagg.apply_masks(self.masks, secagg.word(self.cases), 0)[0])

    @property
    def weight(self) -> int:
        """The site's weight with the masks added; 0 in a job whose weights are the numbers of training cases."""
        if self.report is not None or self.numbers.weight_word is None:
            return 0
        return int(secagg.apply_masks(self.masks, self.numbers.encode_weight(self.cases), self.numbers.weight_word)[0])

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return masked elements of a tensor; this makes it a `BlockSource`."""
        if self.report is not None and not self.report.has_values:
            return np.zeros(stop - start, np.float32)
        words = self.numbers.encode(name, self.update.read(name, start, stop), self.cases)
        first = self.numbers.word(name, start)
        is_narrow = name in self.numbers.compaction.narrow
        if is_narrow:
            assert self.rounding is not None, "narrow words are rounded"
            self.rounding.round_to_upper_half(words, first)
        secagg.apply_masks(self.masks, words, first, is_narrow=is_narrow)
        return secagg.within_span(words.view("<f4"), start, self.spans.get(name))


class Masking:
    """The gateway's side of secure aggregation: it answers the hub's steps, and masks the site's updates.

    Args:
        folder: where the site's secret keys for the current rounds are stored.
        certificate: returns the site's current certificate.
    """

    def __init__(self, folder: Path, certificate: Callable[[], Certificate]) -> None:
        self._folder, self._certificate = folder, certificate
        self._changed = asyncio.Condition()

    async def answer(
        self, token: JobToken, plan: Plan, step: pb.MaskingStep, standing: Standing | None = None
    ) -> pb.MaskingPost:
        """Return this site's answer to a step of secure aggregation.

        Without a `standing`, the site counts as 0 in the sums that lower the weight of sites without findings.

        Raises:
            RefusedError: SECURE_AGGREGATION_FAILED, the hub asks for what could reveal the update of a single site.
            OSError: the secrets cannot be written.
        """
        _check_shared_noise(token, plan, step)
        _check_compaction(plan, step)
        path = self._path(token, step.round)
        request = step.SerializeToString(deterministic=True)
        # The last round with keys; this file outlives the job's secrets, which the hub can have deleted.
        latest = path.parent.with_suffix(".latest")
        current = [token.attempt, step.round, step.repeat] if step.repeat else [token.attempt, step.round]
        is_new = not latest.exists() or current > json.loads(latest.read_bytes())
        # With a second set of keys a site would sign a second set of updates, and the hub could unmask a single one.
        if step.step == Step.ADVERTISE_KEYS and is_new:
            if step.repeat:
                _check_repeat(plan, step, _read(path, Reason.SECURE_AGGREGATION_FAILED))
            else:
                for earlier in path.parent.glob("*.json"):
                    earlier.unlink()
            names = ("mask_key", "sharing_key", "signing_key", "seed")
            state = _Round(repeat=step.repeat, **{name: secrets.token_bytes(32) for name in names})
            if standing is not None:
                state.weight = _expected_weight(plan, standing, path.with_name(_LAST_SAMPLES))
                state.has_no_findings = standing.has_no_findings
        else:
            state = _read(path, Reason.SECURE_AGGREGATION_FAILED)
        if step.repeat != state.repeat or state.steps.get(step.step, request) != request:
            detail = f"the hub repeats step {step.step} of round {step.round} with other contents"
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, detail)
        if step.step not in state.steps:
            try:
                post = _Site(token.site, plan, token.attempt, step.round, state, self._certificate()).post(step)
                if step.step == Step.UNMASK:
                    self._record_sum(token.job.uid, step.round, sorted(state.received(Step.CHECK_CONSISTENCY)))
            except (ValueError, KeyError, InvalidSignature, InvalidTag, DecodeError) as error:
                detail = f"step {step.step} of round {step.round}: {error or type(error).__name__}"
                raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, detail) from error
            state.steps[step.step], state.posts[step.step] = request, post
            write_file(path, state.model_dump_json())
            if is_new:  # after the secrets: a crash in between loses only keys that were never sent
                write_file(latest, json.dumps(current))
            async with self._changed:
                self._changed.notify_all()
        return pb.MaskingPost(round=step.round, step=step.step, data=state.posts[step.step])

    def receivers_of_weight(self, token: JobToken, round_number: int) -> list[str]:
        """Return the other sites to which this site's shares of a round carry its masked weight."""
        state = _read(self._path(token, round_number))
        if state.weight is None:
            return []
        return sorted(state.healthy_sites() - {token.site})

    def repeat(self, token: JobToken, round_number: int) -> int:
        """Return how often the masking of a round has begun again so far."""
        path = self._path(token, round_number)
        return _read(path).repeat if path.exists() else 0

    async def wait(self, token: JobToken, round_number: int) -> None:
        """Wait until the sites have agreed on the round's masks.

        There is no timeout: if the round starts without this site, the hub cancels the trainer's task.
        """
        path = self._path(token, round_number)
        async with self._changed:
            await self._changed.wait_for(lambda: path.exists() and Step.MASK in _read(path).steps)

    def mask(
        self, token: JobToken, plan: Plan, header: pb.UpdateHeader, update: BlockSource, model: Layout
    ) -> MaskedUpdate:
        """Wrap an update so that reading it gives its values masked for secure aggregation.

        `model` has the names and shapes of the model's tensors.

        Raises:
            RefusedError: NOT_FINITE; ROUND_CLOSED, the masks for this header are gone.
        """
        path = self._path(token, header.round)
        state = _read(path)
        if state.repeat != header.masking.repeat:
            raise RefusedError(Reason.ROUND_CLOSED, "the round's masking has begun again")
        site = _Site(token.site, plan, token.attempt, header.round, state, self._certificate())
        step = pb.MaskingStep.FromString(state.steps[Step.MASK])
        is_adaptive = step.encoding == Step.ADAPTIVE
        if state.healthy_sites():
            write_file(path.with_name(_LAST_SAMPLES), str(header.samples))
        factor = site.weight_factor()
        if state.has_no_findings:
            factors = self._folder / f"{_folder_name(token.job.uid)}.factors.json"
            factor = factor_of_first_attempt(factors, token.attempt, header.round, factor)
        cases = plan.counted_cases(header.samples)
        if not is_adaptive:
            # This encoding sums whole cases.
            cases = math.ceil(cases * factor)
            factor = 1.0
        compaction = secagg.Compaction.read(step.compaction)
        numbers = secagg.FixedPoint(
            plan,
            model.encoded("fp32"),
            step.exponents,
            is_adaptive=is_adaptive,
            weight_factor=factor,
            compaction=compaction,
        )
        masks = site.masks(header.model_digest, step)
        rounding = secagg.rounding_stream(update, model, token.site, header.round) if compaction.narrow else None
        omitted = frozenset(step.aliases) | compaction.tied | compaction.unchanged
        if not is_adaptive:
            return MaskedUpdate(update, numbers, cases, masks, rounding, omitted)

        report = MaskingReport(
            state.repeat, secagg.mask_weight(plan.aggregation.weight_of(cases) * factor, masks).hex()
        )
        # An update with shared noise has only a part of it, so nothing about it may leave outside the sum.
        if not shared_noise.settings_of(plan):
            report = replace(report, norm=_round_to_power_of_two(norm_of(update, model, weight_names(model))))
            peaks = secagg.largest_changes(update, model)
            is_asked_again = bool(compaction) and not _is_first_compaction(path, step, model)
            if state.repeat < secagg.MAX_REPEATS and (missing := numbers.missing_bits(peaks, cases)):
                report = replace(report, weight="", missing_bits=missing)
            elif is_asked_again or not numbers.fits_compaction(update, model, peaks, cases):
                report = replace(report, weight="", needs_full_encoding=True)
        spans = secagg.sent_spans(plan, model, header.round)
        return MaskedUpdate(update, numbers, cases, masks, rounding, omitted, report, spans)

    def peers(self, token: JobToken, round_number: int) -> dict[str, JsonValue]:
        """Return the sites that the round's masks were agreed with, and the SHA-256 of their certificates."""
        state = _read(self._path(token, round_number))
        posts = state.received(Step.SHARE_KEYS)
        certificates = {
            site: x509.load_pem_x509_certificate(pb.MaskingKeys.FromString(posts[site]).certificate)
            for site in sorted(state.received(Step.MASK))
        }
        return {site: each.fingerprint(hashes.SHA256()).hex() for site, each in certificates.items()}

    def forget(self, job: str) -> None:
        """Delete the secrets of a job."""
        rmtree(self._folder / _folder_name(job), ignore_errors=True)

    def sweep(self, jobs: Collection[str]) -> None:
        """Delete the secrets of all jobs but these."""
        kept = {_folder_name(job) for job in jobs}
        for folder in self._folder.glob("*/"):
            if folder.name not in kept:
                rmtree(folder, ignore_errors=True)

    def _record_sum(self, job: str, round_number: int, sites: list[str]) -> None:
        """Record the sites whose summed updates are unmasked in a round, and refuse other sites for the same round.

        Trainers resend the same updates, so the difference of two such sums would reveal single updates. The file is
        never deleted, because the hub could resume the job at any time.
        """
        path, found = self._folder / f"{_folder_name(job)}.json", [round_number, sites]
        before = json.loads(path.read_bytes() if path.exists() else "[0, []]")
        if round_number <= before[0] and found != before:
            last = f"round {before[0]} was unmasked before, with {', '.join(before[1])}"
            raise ValueError(f"{last}; repeat it with the same sites, or start a new job from the last model")
        write_file(path, json.dumps(found))

    def _path(self, token: JobToken, round_number: int) -> Path:
        return self._folder / _folder_name(token.job.uid) / f"{token.attempt}-{round_number}.json"


def _check_shared_noise(token: JobToken, plan: Plan, step: pb.MaskingStep) -> None:
    """Refuse secure aggregation if filters or rounding could remove this site's share of the privacy noise.

    This concerns only jobs in which each site adds a part of the noise, and the guarantee holds for the sum.
    """
    if shared_noise.settings_of(plan) is None:
        return
    problems = list(shared_noise.conflicts(plan))
    if token.required_filters:
        problems.append("the policy's requiredFilters could remove the site's part of the shared noise")
    if any(exponent != secagg.SHARED_NOISE_EXPONENT for exponent in step.exponents):
        problems.append("the hub asks for ranges in which the shared noise could be rounded away")
    if problems:
        raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, problems[0])


def _check_compaction(plan: Plan, step: pb.MaskingStep) -> None:
    """Refuse a compaction whose answer would reveal more about an update than one bit in a round."""
    compaction = secagg.Compaction.read(step.compaction)
    if not compaction:
        return
    if shared_noise.settings_of(plan):
        problem = "although shared noise has fixed ranges"
    elif step.repeat or step.encoding != Step.ADAPTIVE:
        problem = "in a masking that cannot fall back to the full encoding"
    elif compaction.narrow and not has_narrow_words(plan):
        problem = "with words of 16 bits, which the plan does not have"
    elif max(compaction.narrow.values(), default=0) > secagg.MAX_NARROWING:
        problem = "with ranges that are too small"
    elif any(map(is_statistic, compaction.narrow)):
        # The secret of the rounding comes from the weights, which a crafted model can keep from changing.
        problem = "with statistics in words of 16 bits"
    else:
        return
    raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, f"the hub asks for compact updates {problem}")


def _is_first_compaction(secrets_path: Path, step: pb.MaskingStep, model: Layout) -> bool:
    """Record a round's first compaction with its ranges, and return whether the step has the same.

    Trainers resend an update in each attempt, so answers to other ranges would show each tensor's largest change. The
    file outlives the job's secrets, which the hub can have deleted.
    """
    path = secrets_path.parent.with_suffix(".compactions")
    terms = json.dumps([list(step.exponents), read_aliases(model)], sort_keys=True).encode()
    digest = hashlib.sha256(terms + secagg.Compaction.read(step.compaction).canonical()).hexdigest()
    first: dict[str, str] = json.loads(path.read_bytes()) if path.exists() else {}
    key = str(step.round)
    if key not in first:
        first[key] = digest
        write_file(path, json.dumps(first))
    return first[key] == digest


def _check_repeat(plan: Plan, step: pb.MaskingStep, before: _Round) -> None:
    """Refuse fresh keys for a round if they could give the hub a second sum, or too many answers about one update."""
    if Step.CHECK_CONSISTENCY in before.steps:
        problem = "after the site has agreed to its sum"
    elif shared_noise.settings_of(plan):
        problem = "although shared noise has fixed ranges"
    elif step.repeat > secagg.MAX_REPEATS:
        problem = f"more than {secagg.MAX_REPEATS} times"
    else:
        return
    raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, f"the hub repeats the masking of round {step.round} {problem}")


def _expected_weight(plan: Plan, standing: Standing, last_samples: Path) -> float:
    """Return the weight of the site's next update. The sites exchange their shares before it is trained."""
    samples = int(last_samples.read_text()) if last_samples.exists() else standing.cases
    return plan.aggregation.weight_of(plan.counted_cases(max(samples, 1)))


def _round_to_power_of_two(norm: float) -> float:
    return math.ldexp(1, round(math.log2(norm))) if norm else 0.0


def _folder_name(job: str) -> str:
    return hashlib.sha256(job.encode()).hexdigest()[:32]


def _read(path: Path, missing: Reason = Reason.ROUND_CLOSED) -> _Round:
    try:
        return _Round.model_validate_json(path.read_bytes())
    except FileNotFoundError as error:
        raise RefusedError(missing, "the site has no keys for this round") from error


class _UnverifiableError(ValueError):
    """A certificate cannot be accepted, for a reason that need not be its site's fault."""


@contextmanager
def _naming(site: str) -> Iterator[None]:
    """Turn an error in the `with` block into a ValueError that names `site` as the sender of wrong data."""
    try:
        yield
    except _UnverifiableError:
        raise
    except Exception as error:  # parsers of certificates raise many kinds
        raise ValueError(f"{site} sent wrong data: {error or type(error).__name__}") from error


class _Site:
    """Computes this site's answers and masks in one round of secure aggregation."""

    def __init__(
        self, name: str, plan: Plan, attempt: int, round_number: int, state: _Round, certificate: Certificate
    ) -> None:
        self._name, self._plan, self._state, self._certificate = name, plan, state, certificate
        self._context = secagg.round_context(plan, attempt, round_number, state.repeat)

    def post(self, step: pb.MaskingStep) -> bytes:  # noqa: C901 - one case for each step
        """Check the hub's message for one step of secure aggregation, and return this site's serialised answer.

        Raises:
            ValueError, KeyError, InvalidSignature, InvalidTag, DecodeError: the step is not what it should be.
        """
        # Shared noise relies on this too: a sum of fewer sites would lack a part of it.
        if step.step != Step.ADVERTISE_KEYS and len(step.posts) < self._plan.rounds.quorum:
            raise ValueError(f"{len(step.posts)} sites, fewer than the quorum")
        previous = _PREVIOUS.get(step.step)
        if previous is not None and step.posts[self._name] != self._state.posts[previous]:
            raise ValueError("the hub has changed this site's post")
        match step.step:
            case Step.ADVERTISE_KEYS:
                return self._advertise()
            case Step.SHARE_KEYS:
                return self._share({site: self._check_keys(site, post) for site, post in step.posts.items()})
            case Step.MASK:
                if not step.posts.keys() <= self._keys().keys() or min(step.exponents, default=0) < 0:
                    raise ValueError("shares of sites without keys, or ranges so small that values would be clipped")
                if step.encoding != Step.ADAPTIVE and self._plan.weight_cap is None:
                    raise ValueError("the hub or another site runs a release that would cap the sites' weights")
                has_old_site = any(keys.encoding == Step.FIXED for keys in self._keys().values())
                if step.encoding == Step.ADAPTIVE and has_old_site:
                    raise ValueError("the hub has removed a site's signed claims from its keys")
                return b""
            case Step.CHECK_CONSISTENCY:
                if self._name not in step.posts or not step.posts.keys() <= self._state.received(Step.MASK).keys():
                    raise ValueError("updates of sites without masks")
                return self._signing_key.sign(self._context + _updates(step.posts))
            case Step.UNMASK:
                return self._reveal(step.posts)
            case _:
                raise ValueError("unknown step")

    def masks(self, model_digest: bytes, step: pb.MaskingStep) -> list[secagg.Mask]:
        """Return the random masks that secure aggregation adds to this site's update: its own, and one for each peer.

        Two sites' masks cancel out only if both use the same `model_digest`, and the same ranges and encoding.
        """
        keys = self._keys()
        others = {site: keys[site].mask_key for site in self._state.received(Step.MASK)}
        own = secagg.Mask(secagg.derive(self._state.seed, self._context))
        context = secagg.update_context(
            self._context,
            model_digest,
            step.exponents,
            is_adaptive=step.encoding == Step.ADAPTIVE,
            compaction=secagg.Compaction.read(step.compaction),
        )
        return [own, *secagg.pairwise(self._name, self._state.mask_key, others, context)]

    def weight_factor(self) -> float:
        """Return the factor on this site's weight, which is below 1 only if it has no findings.

        Raises:
            RefusedError: SECURE_AGGREGATION_FAILED, a share cannot be decrypted.
        """
        if not self._state.has_no_findings:
            return 1.0
        try:
            masked = {site: share[2 * secagg.SHARE_NBYTES :] for site, share in self._received_shares().items()}
        except ValueError as error:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, str(error)) from error
        return factor_of(masked, self._state.healthy_sites())

    @property
    def _signing_key(self) -> Ed25519PrivateKey:
        return Ed25519PrivateKey.from_private_bytes(self._state.signing_key)

    def _advertise(self) -> bytes:
        mask_key, sharing_key = map(
            X25519PrivateKey.from_private_bytes, (self._state.mask_key, self._state.sharing_key)
        )
        keys = pb.MaskingKeys(
            mask_key=mask_key.public_key().public_bytes_raw(),
            sharing_key=sharing_key.public_key().public_bytes_raw(),
            signing_key=self._signing_key.public_key().public_bytes_raw(),
            certificate=self._certificate.credentials.cert_pem,
            encoding=Step.ADAPTIVE,
            has_no_findings=self._state.has_no_findings,
        )
        key = serialization.load_pem_private_key(self._certificate.credentials.key_pem, None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("the site's key is not an elliptic-curve key")
        keys.signature = key.sign(self._signed(keys), _ECDSA)
        keys.claims_signature = self._signing_key.sign(self._claims(keys))
        return keys.SerializeToString()

    def _signed(self, keys: pb.MaskingKeys) -> bytes:
        return self._context + keys.mask_key + keys.sharing_key + keys.signing_key

    def _claims(self, keys: pb.MaskingKeys) -> bytes:
        """Return what has a signature of its own, because gateways of 0.12 verify the first one without it."""
        return self._context + f"claims {keys.encoding} {keys.has_no_findings}".encode()

    def _check_keys(self, site: str, post: bytes) -> pb.MaskingKeys:
        """Parse a site's public keys for secure aggregation from its message `post`, verify them, and return them.

        They must be signed with a valid certificate that the federation has issued to that site.
        """
        with _naming(site):
            keys = pb.MaskingKeys.FromString(post)
            certificate = x509.load_pem_x509_certificate(keys.certificate)
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            identity = Identity(self._plan.federation, "site", site)
            if site not in self._plan.training_sites or identity.uri not in names.get_values_for_type(
                x509.UniformResourceIdentifier
            ):
                raise ValueError("the certificate is another site's")
            if not certificate.not_valid_before_utc <= datetime.now(UTC) < certificate.not_valid_after_utc:
                raise _UnverifiableError(
                    f"the certificate of {site} is not valid now. It may have expired during the round, or a clock "
                    "is wrong; check both sites' clocks if this recurs"
                )
            trusted = {  # by key: during a rotation two authorities have the same name
                each.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest: each
                for each in x509.load_pem_x509_certificates(self._certificate.credentials.ca_pem)
            }
            issuer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
            if issuer is None or issuer not in trusted:
                raise _UnverifiableError(
                    f"the certificate in the name of {site} is from a CA that this site does not trust. If the hub's "
                    "CA has changed during the round, this passes by itself; otherwise tell the hub's administrator"
                )
            certificate.verify_directly_issued_by(trusted[issuer])
            key = certificate.public_key()
            if not isinstance(key, ec.EllipticCurvePublicKey):
                raise ValueError("the certificate's key is not an elliptic-curve key")
            key.verify(keys.signature, self._signed(keys), _ECDSA)
            if keys.encoding != Step.FIXED or keys.has_no_findings:
                Ed25519PublicKey.from_public_bytes(keys.signing_key).verify(keys.claims_signature, self._claims(keys))
            secagg.agree(self._state.mask_key, keys.mask_key, b"")  # fails for an invalid key
            return keys

    def _keys(self) -> dict[str, pb.MaskingKeys]:
        """Return the public keys of the sites in this round, by site. Their signatures were verified on arrival."""
        return {site: pb.MaskingKeys.FromString(post) for site, post in self._state.received(Step.SHARE_KEYS).items()}

    def _share(self, keys: Mapping[str, pb.MaskingKeys]) -> bytes:
        """Split this site's mask key and seed into secret shares, and encrypt each share for the site that receives it.

        A quorum of the shares can restore the secrets.
        """
        threshold, sites = self._plan.rounds.quorum, self._plan.sites
        parts = zip(
            secagg.split(self._state.mask_key, threshold, len(sites)),
            secagg.split(self._state.seed, threshold, len(sites)),
            strict=True,
        )
        weights = self._masked_weights(keys)
        shares = {}
        for site, (mask_key, seed) in zip(sites, parts, strict=True):
            if site in keys:
                share = mask_key + seed + (weights if keys[site].has_no_findings else b"")
                shares[site] = self._cipher(keys[site], self._name, site).encrypt(_NONCE, share, None)
        return pb.Shares(shares=shares).SerializeToString()

    def _masked_weights(self, keys: Mapping[str, pb.MaskingKeys]) -> bytes:
        """Return this site's part of the sums of the weights; nothing if no site asks for them."""
        state = self._state
        if not any(each.has_no_findings for each in keys.values()):
            return b""
        return mask_weights(
            self._name,
            state.weight or 0,  # without this site's masks, the others' would not cancel out
            has_no_findings=state.has_no_findings,
            private=state.sharing_key,
            peers={site: each.sharing_key for site, each in keys.items()},
            context=self._context,
        )

    def _received_shares(self) -> dict[str, bytes]:
        """Decrypt what each site has sent to this one: shares of its mask key and its seed, and any masked weights."""
        keys = self._keys()
        shares = {}
        for site, post in self._state.received(Step.MASK).items():
            with _naming(site):
                encrypted = pb.Shares.FromString(post).shares[self._name]
                shares[site] = self._cipher(keys[site], site, self._name).decrypt(_NONCE, encrypted, None)
        return shares

    def _cipher(self, other: pb.MaskingKeys, sender: str, receiver: str) -> AESGCM:
        purpose = self._context + f"{sender}/{receiver}".encode()
        return AESGCM(secagg.agree(self._state.sharing_key, other.sharing_key, purpose))

    def _reveal(self, signatures: Mapping[str, bytes]) -> bytes:
        """Verify the signatures, and return this site's secret shares for unmasking the sum.

        A site with an update has a share of its seed revealed, and any other site a share of its mask key: never both.
        """
        keys, updates = self._keys(), self._state.received(Step.CHECK_CONSISTENCY)
        for site, signature in signatures.items():
            key = Ed25519PublicKey.from_public_bytes(keys[site].signing_key)
            key.verify(signature, self._context + _updates(updates))
        revealed = {}
        for site, share in self._received_shares().items():
            of_mask_key = share[: secagg.SHARE_NBYTES]
            of_seed = share[secagg.SHARE_NBYTES : 2 * secagg.SHARE_NBYTES]
            revealed[site] = of_seed if site in updates else of_mask_key
        return pb.Shares(shares=revealed).SerializeToString()


def _updates(digests: Mapping[str, bytes]) -> bytes:
    # The hub chooses the digests: joined without a format, two sets of sites could give the same bytes.
    return json.dumps({site: digest.hex() for site, digest in digests.items()}, sort_keys=True).encode()
