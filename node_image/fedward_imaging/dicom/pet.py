"""Convert PET to standardised uptake values by body weight (SUVbw), so that scanners and patients compare."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from datetime import date

from fedward_imaging.dicom.attributes import Attributes, functional_groups
from fedward_imaging.dicom.errors import DicomError

_DAY = 86_400
_CODED_UNITS = {"Bq/ml": "BQML", "g/ml{SUVbw}": "GML", "{SUVbw}g/ml": "GML"}


def stored_unit(file: Attributes) -> str:
    """Return the unit of the rescaled values as DICOM names it, such as BQML."""
    groups = functional_groups(file)[0]
    code = groups["RealWorldValueMappingSequence"].first("MeasurementUnitsCodeSequence").text("CodeValue")
    rescale_type = groups["PixelValueTransformationSequence"].text("RescaleType")
    return file.text("Units") or _CODED_UNITS.get(code, code) or rescale_type


def suv_factor(file: Attributes, acquired: Sequence[str]) -> float:
    """Return the factor from rescaled values to SUVbw.

    Args:
        file: an image.
        acquired: date and time of each image of its series.

    Raises:
        DicomError: a needed value is absent or implausible.
    """
    unit = stored_unit(file)
    if unit == "GML":
        if file.text("SUVType") not in ("", "BW"):
            raise _no_suv("it is normalised by another measure than body weight")
        return 1
    corrections = file.words("CorrectedImage")
    if (corrections and "ATTN" not in corrections) or file.text("AttenuationCorrected") == "NO":
        raise _no_suv("it is not corrected for attenuation")
    if unit == "CNTS" and (factor := file.number("PhilipsSUVFactor")):
        return factor
    to_becquerels = {"BQML": 1, "CNTS": file.number("PhilipsActivityFactor")}.get(unit)
    if not to_becquerels:
        raise _no_suv(f"its unit is {unit or 'not stated'}")
    kilograms = file.number("PatientWeight") or 0
    if not 0 < kilograms < 700:
        raise _no_suv("it has no plausible PatientWeight")
    return to_becquerels * kilograms * 1000 / _remaining_dose(file, acquired)


def _remaining_dose(file: Attributes, acquired: Sequence[str]) -> float:
    """Return the injected becquerels at the time to which the images are corrected."""
    drug = file.first("RadiopharmaceuticalInformationSequence")
    dose = drug.number("RadionuclideTotalDose") or 0
    if dose < 1e4:  # enhanced PET and some scanners state megabecquerels
        dose *= 1e6
    if not 1e5 <= dose <= 2e10:
        raise _no_suv("it has no plausible RadionuclideTotalDose")
    if file.text("DecayCorrection") == "ADMIN":
        return dose
    if file.text("DecayCorrection") != "START" and file.text("DecayCorrected") != "YES":
        raise _no_suv("it is not corrected for decay")
    half_life = drug.number("RadionuclideHalfLife") or 0
    if half_life <= 0:
        raise _no_suv("it has no RadionuclideHalfLife")

    injected = drug.text("RadiopharmaceuticalStartDateTime")
    if _seconds(injected) is None:
        injected = "0" * 8 + drug.text("RadiopharmaceuticalStartTime")
    scanned = _reference_time(file, acquired)
    elapsed = _elapsed(injected, scanned, needs_dates=half_life > _DAY / 6)
    if not -3600 <= elapsed <= 6 * half_life:
        raise _no_suv("its times of injection and scan do not fit together")
    return dose * math.exp2(-elapsed / half_life)


def _reference_time(file: Attributes, acquired: Sequence[str]) -> str:
    if stated := file.text("DecayCorrectionDateTime"):
        return stated
    series = file.text("SeriesDate").zfill(8) + file.text("SeriesTime")
    earliest = min((each for each in acquired if _seconds(each) is not None), default=series)
    # A later reconstruction may have overwritten the series' time with its own.
    if _seconds(series) is not None and -1 <= _elapsed(series, earliest, needs_dates=False) <= 3600:
        return series
    return file.text("GEScanDateTime") or earliest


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
    """Return the time of day in YYYYMMDDHHMMSS."""
    time = re.match(r"\d{8}(\d\d):?(\d\d):?(\d\d(?:\.\d+)?)?", moment)
    return int(time[1]) * 3600 + int(time[2]) * 60 + float(time[3] or 0) if time else None


def _no_suv(cause: str) -> DicomError:
    return DicomError(
        f"the PET cannot be converted to SUV, because {cause}; export the corrected series with weight, dose and "
        "times, or keep the stored unit with suv: false in the rules"
    )
