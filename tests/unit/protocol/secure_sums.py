"""Run the steps of a secure sum as an honest hub does."""

from datetime import UTC, datetime, timedelta

import numpy as np

from fedward_protocol.pki import Authority, Certificate, Identity
from fedward_protocol.secure_sum.member import Member
from fedward_protocol.secure_sum.total import Total, shares_for

FEDERATION = "north.example"
DAY = timedelta(days=1)


def new_authority():
    return Authority.create(FEDERATION, datetime.now(UTC) - 9 * DAY)


def certificate_of(site, authority, age=0 * DAY):
    return Certificate.parse(authority.issue(Identity(FEDERATION, "site", site), [], datetime.now(UTC) - age, DAY))


def met_members(names, threshold=3):
    """Return members that have verified each other's keys."""
    authority = new_authority()
    members = {name: Member(certificate_of(name, authority), names, threshold, b"terms") for name in names}
    posts = {name: member.introduce() for name, member in members.items()}
    for member in members.values():
        member.meet(posts)
    return members


def exchange_shares(members, asides=None, readers=()):
    """Return the total aside that each member receives."""
    posts = {name: member.share(asides and asides[name], readers) for name, member in members.items()}
    return {name: member.receive(shares_for(name, posts)) for name, member in members.items()}


def masked_vectors(members, pieces):
    """Return the bytes of each member's masked vector, given the pieces of its plain one."""
    vectors = {}
    for name, member in members.items():
        masked = b""
        for words in pieces[name]:
            masked += member.mask(words.copy(), len(masked)).tobytes()
        vectors[name] = np.frombuffer(masked, np.uint8)
    return vectors


def secure_total(pieces):
    """Return the total of the members' vectors, given by name as their pieces."""
    members = met_members(list(pieces))
    exchange_shares(members)
    return Total(masked_vectors(members, pieces), {name: each.reveal() for name, each in members.items()}, 3)
