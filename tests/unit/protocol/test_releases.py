"""Which releases work together."""

import pytest
from hack.releases import VERSIONS

from fedward_protocol.releases import RELEASE, Release, find_skew, release_of


def version(ahead, rest=".0"):
    return f"{RELEASE.major}.{RELEASE.minor + ahead}{rest}"


@pytest.mark.parametrize("ahead", [-1, 0, 1])
@pytest.mark.parametrize("rest", ["", ".0", ".17", ".0.dev3+g1a2b", ".0rc1"])
def test_any_patch_or_development_version_of_a_neighbouring_release_works(ahead, rest):
    assert find_skew(version(ahead, rest), "north", "the hub") is None


def test_the_last_release_works_with_this_one():
    assert find_skew(list(VERSIONS)[-1], "north", "the hub") is None


@pytest.mark.parametrize("reported", [version(-2, ".99"), "0.1.0", "latest", "13", "", "0." + "9" * 5000])
def test_an_older_or_unreadable_version_has_to_upgrade_to_the_release_before_this_one(reported):
    skew = find_skew(reported, "north", "the hub")

    assert (skew.is_peer_older, skew.needed) == (True, release_of(version(-1)))
    assert skew.message.endswith("upgrade north")


def test_a_newer_version_needs_an_upgrade_of_this_installation():
    skew = find_skew(version(3), "north", "the hub")

    assert (skew.is_peer_older, skew.needed) == (False, release_of(version(2)))
    assert "upgrade the hub" in skew.message


def test_releases_are_ordered_by_number():
    assert release_of("0.9.5") < release_of("0.10.0") == Release(0, 10)
