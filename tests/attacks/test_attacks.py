"""Each attack succeeds without its defence and fails with it, as docs/explanation/threat-model.md says."""

from __future__ import annotations

import pytest
from tests.attacks.attacks import ATTACKS, HOSPITALS, PAGE, Attack, colluding_hospitals, gradient_inversion

from fedward_protocol.plan import NormClip, Percentile

pytestmark = [pytest.mark.torch, pytest.mark.extended]


@pytest.mark.parametrize("attack", ATTACKS, ids=lambda attack: attack.run.__name__)
def test_an_attack_succeeds_only_without_its_defence(attack: Attack) -> None:
    undefended, defended = attack.run(), attack.run(**attack.defence)
    assert undefended > 0.7
    is_squared = attack.run in (gradient_inversion, colluding_hospitals)
    assert defended < (0.2**2 if is_squared else 0.2)
    assert attack.row(undefended, defended) in PAGE.read_text(), "run `make attacks`"


@pytest.mark.parametrize("rule", [NormClip(name="normClip", max_norm=1e-3), Percentile(name="percentile")])
def test_filters_without_noise_do_not_hide_an_image(rule: NormClip | Percentile) -> None:
    assert gradient_inversion([rule]) > 0.7


def test_secure_aggregation_does_not_protect_a_hospital_from_all_others() -> None:
    assert colluding_hospitals(secure=True, colluding=HOSPITALS[1:]) > 0.7
