"""Convert PET to standardised uptake values by body weight (SUVbw), so that scanners and patients compare.

The formulas are those of QIBA and of the SUV manual of Vácha et al. (github.com/oncoray/suv_computation).
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from datetime import date
from typing import NamedTuple

from fedward_import.dicom.attributes import Attributes, functional_groups
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.frames import acquired_at

_DAY = 86_400
_SAME_TIME_SECONDS = 60
_CODED_UNITS = {"Bq/ml": "BQML", "g/ml{SUVbw}": "GML", "{SUVbw}g/ml": "GML"}


class DecayReference(NamedTuple):
    """The time to which a series is corrected for decay: `offset` seconds after `moment` (YYYYMMDDHHMMSS)."""

    moment: str
    offset: float = 0
    notes: tuple[str, ...] = ()


def stored_unit(file: Attributes) -> str:
    """Return the unit of the rescaled values as DICOM names it, such as BQML."""
    groups = functional_groups(file)[0]
    code = groups["RealWorldValueMappingSequence"].first("MeasurementUnitsCodeSequence").text("CodeValue")
    rescale_type = groups["PixelValueTransformationSequence"].text("RescaleType")
    return file.text("Units") or _CODED_UNITS.get(code, code) or rescale_type


def is_uncorrected(file: Attributes) -> bool:
    """Return whether a PET image lacks decay correction, in which case each bed position needs its own SUV factor."""
    return file.text("DecayCorrection") == "NONE"


def suv_factor(file: Attributes, acquired: Sequence[str], reference: DecayReference | None = None) -> float:
    """Return the factor from rescaled values to SUVbw.

    Args:
        file: the attributes of one PET image.
        acquired: date and time of each image of its series.
        reference: the time to which the series is decay-corrected; by default it is derived from this image.

    Raises:
        DicomError: a needed value is absent or implausible.
    """
    unit = stored_unit(file)
    if unit in ("GML", "CM2ML"):
        measure = "BSA" if unit == "CM2ML" else file.text("SUVType")
        return 1 if measure in ("", "BW") else _kilograms(file) / _body_measure(file, measure)
    corrections = file.words("CorrectedImage")
    if (corrections and "ATTN" not in corrections) or file.text("AttenuationCorrected") == "NO":
        raise _no_suv("it is not corrected for attenuation")
    if unit == "CNTS" and (factor := file.number("PhilipsSUVFactor")):
        return factor
    to_becquerels = {"BQML": 1, "CNTS": file.number("PhilipsActivityFactor")}.get(unit)
    if not to_becquerels:
        raise _no_suv(f"its unit is {unit or 'not stated'}")
    grams = _kilograms(file) * 1000
    return to_becquerels * grams / _remaining_dose(file, reference or decay_reference([file], acquired))


def decay_reference(files: Sequence[Attributes], acquired: Sequence[str]) -> DecayReference:
    """Find the time to which a PET series is decay-corrected, which is usually the start of the scan.

    Args:
        files: some images of the series, best its first and last.
        acquired: the acquisition date and time of each image of the series.
    """
    file = files[0]
    if stated := file.text("DecayCorrectionDateTime"):
        return DecayReference(stated)
    series = file.text("SeriesDate").zfill(8) + file.text("SeriesTime")
    private = file.text("GEScanDateTime") or file.text("SiemensDecayDateTime")
    timed = [each for each in acquired if _seconds(each) is not None]
    if not timed:
        return DecayReference(series if _seconds(series) is not None else private)
    earliest = min(timed)
    offset = _start_by_frames(files, earliest)
    other = DecayReference(private) if _seconds(private) is not None else DecayReference(earliest, offset or 0)
    # A later reconstruction may have overwritten the series' time with its own.
    if _seconds(series) is None or not -1 <= _elapsed(series, earliest, needs_dates=False) <= 3600:
        return other
    # Vendors differ in the instant within a frame that its reference time means.
    tolerance = _SAME_TIME_SECONDS + _duration(file)
    difference = _elapsed(series, other.moment, needs_dates=False) + other.offset
    if offset is None or abs(difference) <= tolerance or _uses_other_clock(other, earliest, offset, tolerance):
        return DecayReference(series)
    note = "the PET's series time contradicts the times of its frames, which were used for SUV; a viewer may differ"
    return other._replace(notes=(note,))


def _uses_other_clock(other: DecayReference, earliest: str, offset: float, tolerance: float) -> bool:
    """Return whether the vendor's private scan time, `other`, disagrees with the start that the frames' times give.

    That start is `offset` seconds after `earliest`. The two disagree if an anonymiser has shifted only the public
    times.
    """
    return abs(_elapsed(earliest, other.moment, needs_dates=False) + other.offset - offset) > tolerance


def _start_by_frames(files: Sequence[Attributes], earliest: str) -> float | None:
    """Return the start of a PET scan according to FrameReferenceTime, in seconds after the time `earliest`.

    `earliest` is the acquisition time of the series' first image, so the result is zero or negative. It is None if a
    file lacks a needed attribute, or if the files imply different starts.
    """
    starts = []
    for file in files:
        milliseconds = file.number("FrameReferenceTime")
        if milliseconds is None or _seconds(acquired_at(file)) is None or not _duration(file) or not _half_life(file):
            return None
        begun = _elapsed(earliest, acquired_at(file), needs_dates=False)
        starts.append(begun + _time_of_mean_rate(file) - milliseconds / 1000)
    return min(*starts, 0) if max(starts) - min(starts) <= _SAME_TIME_SECONDS else None


def _duration(file: Attributes) -> float:
    return max(file.number("ActualFrameDuration") or 0, 0) / 1000


def _half_life(file: Attributes) -> float:
    return max(file.first("RadiopharmaceuticalInformationSequence").number("RadionuclideHalfLife") or 0, 0)


def _time_of_mean_rate(file: Attributes) -> float:
    """Return the seconds into a frame at which the decaying activity equals its mean over the frame."""
    rate = math.log(2) / _half_life(file)
    decay = rate * _duration(file)
    return math.log(decay / -math.expm1(-decay)) / rate


def _kilograms(file: Attributes) -> float:
    kilograms = file.number("PatientWeight") or 0
    if not 0 < kilograms < 700:
        raise _no_suv("it has no plausible PatientWeight")
    return kilograms


def _body_measure(file: Attributes, measure: str) -> float:
    """Return the body size by which a stored SUV was normalised instead of by weight.

    For the `measure` BSA, this is the surface area in thousands of cm². Otherwise it is the lean or ideal weight in kg.
    """
    weight = _kilograms(file)
    height = (file.number("PatientSize") or 0) * 100
    if not 30 <= height <= 260:
        raise _no_suv("it is normalised by another measure than body weight, and has no plausible PatientSize")
    if measure == "BSA":  # Du Bois
        return float(0.07184 * height**0.725 * weight**0.425)
    squared = (weight / height) ** 2
    body_mass_index = weight / (height / 100) ** 2
    of_men_and_women = {
        "LBM": (1.10 * weight - 120 * squared, 1.07 * weight - 148 * squared),
        "LBMJAMES128": (1.10 * weight - 128 * squared, 1.07 * weight - 148 * squared),
        "LBMJANMA": (9270 * weight / (6680 + 216 * body_mass_index), 9270 * weight / (8780 + 244 * body_mass_index)),
        "IBW": (48 + 1.06 * (height - 152), 45.5 + 0.91 * (height - 152)),
    }
    if measure not in of_men_and_women:
        raise _no_suv("it is normalised by an unknown measure")
    male, female = of_men_and_women[measure]
    kilograms = {"M": male, "F": female, "O": (male + female) / 2}.get(file.text("PatientSex"), 0)
    if kilograms <= 0:
        raise _no_suv("it is normalised by lean or ideal weight, which its PatientSex and PatientSize do not give")
    return kilograms


def _remaining_dose(file: Attributes, reference: DecayReference) -> float:
    """Return the injected dose in becquerels, decayed to the time to which the image's values refer."""
    drug = file.first("RadiopharmaceuticalInformationSequence")
    dose = drug.number("RadionuclideTotalDose") or 0
    if dose < 1e4:  # enhanced PET and some scanners state megabecquerels
        dose *= 1e6
    if not 1e5 <= dose <= 2e10:
        raise _no_suv("it has no plausible RadionuclideTotalDose")
    if file.text("DecayCorrection") == "ADMIN":
        return dose
    half_life = _half_life(file)
    if not half_life:
        raise _no_suv("it has no RadionuclideHalfLife")
    if is_uncorrected(file) and _duration(file):
        reference = DecayReference(acquired_at(file), _time_of_mean_rate(file))
    elif file.text("DecayCorrection") != "START" and file.text("DecayCorrected") != "YES":
        raise _no_suv("it is not corrected for decay")

    injected = drug.text("RadiopharmaceuticalStartDateTime")
    if _seconds(injected) is None:
        injected = "0" * 8 + drug.text("RadiopharmaceuticalStartTime")
    elapsed = _elapsed(injected, reference.moment, needs_dates=half_life > _DAY / 6) + reference.offset
    if not -3600 <= elapsed <= 6 * half_life:
        raise _no_suv("its times of injection and scan do not fit together")
    return dose * math.exp2(-elapsed / half_life)


def _elapsed(start: str, end: str, *, needs_dates: bool) -> float:
    first = _seconds(start)
    last = _seconds(end)
    if first is None or last is None:
        raise _no_suv("it lacks the time of the injection or of the scan")
    if not needs_dates:  # anonymisers shift some dates and not others
        return (last - first + 600) % _DAY - 600  # a dynamic scan starts shortly before the injection
    try:
        days = (date.fromisoformat(end[:8]) - date.fromisoformat(start[:8])).days
    except ValueError:
        raise _no_suv("it lacks the date of the injection or of the scan") from None
    return days * _DAY + last - first


def _seconds(moment: str) -> float | None:
    """Return the seconds since midnight of a time given as YYYYMMDDHHMMSS, or None if it is malformed."""
    time = re.match(r"\d{8}(\d\d):?(\d\d):?(\d\d(?:\.\d+)?)?", moment)
    return int(time[1]) * 3600 + int(time[2]) * 60 + float(time[3] or 0) if time else None


def _no_suv(cause: str) -> DicomError:
    return DicomError(
        f"the PET cannot be converted to SUV, because {cause}; export the corrected series with weight, dose and "
        "times, or keep the stored unit with suv: false in the rules"
    )
