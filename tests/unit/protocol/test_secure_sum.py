"""A secure sum shows the total of all members' vectors, and nothing else."""

from itertools import combinations

import numpy as np
import pytest
from tests.unit.protocol.secure_sums import (
    DAY,
    certificate_of,
    exchange_shares,
    masked_vectors,
    met_members,
    new_authority,
    secure_total,
)

from fedward_protocol.secure_sum.masks import Mask, apply_masks, combine
from fedward_protocol.secure_sum.member import Member
from fedward_protocol.secure_sum.signatures import sign
from fedward_protocol.secure_sum.total import Total, shares_for
from fedward_protocol.wire import federation_pb2 as pb

NAMES = ("d", "a", "e", "c", "b")
U32 = np.dtype("<u4")


def is_random(words):
    counts = np.bincount(words.view(np.uint8), minlength=256)
    return 0.7 < counts.min() / counts.mean() < counts.max() / counts.mean() < 1.3


@pytest.fixture(scope="module")
def summed():
    """Return the masked vectors of five members that all have ones, and their revealed shares."""
    members = met_members(NAMES)
    exchange_shares(members)
    vectors = masked_vectors(members, dict.fromkeys(NAMES, (np.ones(40_000, U32),)))
    return vectors, {name: member.reveal() for name, member in members.items()}


def test_the_total_is_the_integer_sum_for_each_size_of_word():
    random = np.random.default_rng(0)
    parts = [(np.dtype("<u8"), 3), (U32, 1001), (np.dtype("<u2"), 37)]
    pieces = {name: [random.integers(0, 256**t.itemsize, count, t) for t, count in parts] for name in NAMES}

    total = secure_total(pieces)

    offset = 0
    for index, (dtype, count) in enumerate(parts):
        columns = zip(*(pieces[name][index].tolist() for name in NAMES), strict=True)
        expected = [sum(column) % 256**dtype.itemsize for column in columns]
        assert total.read(offset, count, dtype).tolist() == expected
        assert total.read(offset + dtype.itemsize, count - 2, dtype).tolist() == expected[1:-1]
        offset += count * dtype.itemsize


def test_any_three_members_open_the_sum_and_no_two(summed):
    vectors, revealed = summed
    for three in combinations(NAMES, 3):
        assert Total(vectors, {name: revealed[name] for name in three}, 3).read(0, 2, U32).tolist() == [5, 5]
    for two in combinations(NAMES, 2):
        with pytest.raises(ValueError, match="do not belong together"):
            Total(vectors, {name: revealed[name] for name in two}, 2)


@pytest.mark.parametrize("post", [b"\xff", b"", pb.Shares(shares=dict.fromkeys(NAMES, bytes(66))).SerializeToString()])
def test_wrong_shares_give_no_total(summed, post):
    vectors, revealed = summed
    with pytest.raises(ValueError, match="shares"):
        Total(vectors, revealed | {"a": post}, 3)


@pytest.mark.parametrize("sites", ["a", "ab", "abcd", "abcde"])
def test_with_all_shares_the_hub_reads_nothing_but_the_total_of_all_vectors(summed, sites):
    vectors, revealed = summed
    shares = [pb.Shares.FromString(revealed[name]).shares for name in sorted(NAMES)]
    words = np.sum([vectors[site].view(U32) for site in sites], axis=0, dtype=U32)
    seeds = [combine({place: each[site] for place, each in enumerate(shares)}) for site in sites]

    apply_masks([Mask.of_seed(seed, is_negative=True) for seed in seeds], words, 0)

    assert is_random(words) == (len(sites) < len(NAMES))


def test_without_the_shares_the_total_of_all_vectors_stays_hidden(summed):
    vectors, _ = summed
    assert is_random(np.sum([vector.view(U32) for vector in vectors.values()], axis=0, dtype=U32))


def test_only_readers_get_the_total_aside():
    asides = {name: np.array([number, 2**63], "<u8") for number, name in enumerate(NAMES)}
    totals = exchange_shares(met_members(NAMES), asides, readers=["a", "c"])
    assert {name: total.tolist() for name, total in totals.items() if total.size} == {
        "a": [10, 2**63],
        "c": [10, 2**63],
    }


def test_a_reader_gets_no_single_vector_aside():
    members = met_members(NAMES)
    posts = {name: member.share(np.array([7], "<u8"), ["a"]) for name, member in members.items()}
    reader = members["a"]
    # A dishonest reader decrypts each share by itself.
    texts = [
        reader._cipher(name, "a").decrypt(bytes(12), share, None) for name, share in shares_for("a", posts).items()
    ]
    assert min(int.from_bytes(text[-8:], "little") for text in texts) > 2**24


@pytest.mark.parametrize("fault", ["missing", "unreadable", "for another member", "from another member"])
def test_a_member_names_the_sender_of_a_wrong_share(fault):
    members = met_members(NAMES)
    posts = {name: member.share() for name, member in members.items()}
    shares = shares_for("a", posts)
    wrong = {
        "missing": {name: share for name, share in shares.items() if name != "b"},
        "unreadable": shares_for("a", posts | {"b": b"\xff"}),
        "for another member": shares | {"b": shares_for("c", posts)["b"]},
        "from another member": shares | {"b": shares_for("b", posts)["a"]},
    }
    with pytest.raises(ValueError, match="post of b"):
        members["a"].receive(wrong[fault])


@pytest.mark.parametrize("names", ["ab", "bcd"])
def test_a_site_is_no_member_of_too_few_or_of_others(names):
    with pytest.raises(ValueError, match="at least 3"):
        Member(certificate_of("a", new_authority()), names, 3, b"")


# ---------------------------------------------------------------- keys


class Introduction:
    """Three members have posted their keys, and `a` is about to verify them."""

    def __init__(self):
        self.authority = new_authority()
        self.a = self.member("a")
        self.posts = {"a": self.a.introduce(), "b": self.member("b").introduce(b"claim"), "c": self.post("c")}

    def member(self, name, authority=None, age=0 * DAY, names="abc", threshold=3, terms=b"terms"):
        return Member(certificate_of(name, authority or self.authority, age), names, threshold, terms)

    def post(self, name, **differences):
        return self.member(name, **differences).introduce()

    def forged(self, **fields):
        keys = pb.SumKeys.FromString(self.posts["b"])
        keys.MergeFrom(pb.SumKeys(**fields))
        return keys.SerializeToString()

    def with_zero_key(self):
        certificate = certificate_of("b", self.authority)
        signature = sign(certificate, self.a._context + bytes(32))  # every secret shared with it would be zero
        keys = pb.SumKeys(key=bytes(32), certificate=certificate.credentials.cert_pem, signature=signature)
        return keys.SerializeToString()


def test_members_receive_each_others_claims():
    met = Introduction()
    assert met.a.meet(met.posts) == {"a": b"", "b": b"claim", "c": b""}


WRONG_POSTS = {
    "replaced key": lambda met: met.forged(key=pb.SumKeys.FromString(met.posts["c"]).key),
    "changed claims": lambda met: met.forged(claims=b"other"),
    "another site's post": lambda met: met.posts["c"],
    "another authority": lambda met: met.post("b", authority=new_authority()),
    "expired certificate": lambda met: met.post("b", age=2 * DAY),
    "damaged certificate": lambda met: met.forged(certificate=b"x"),
    "other terms": lambda met: met.post("b", terms=b"other"),
    "other members": lambda met: met.post("b", names="abcd"),
    "other threshold": lambda met: met.post("b", threshold=2),
    "zero key": Introduction.with_zero_key,
    "empty": lambda _: b"",
    "unreadable": lambda _: b"\xff",
}


@pytest.mark.parametrize("fault", WRONG_POSTS)
def test_a_member_names_the_site_whose_keys_are_wrong(fault):
    met = Introduction()
    with pytest.raises(ValueError, match="post of b"):
        met.a.meet(met.posts | {"b": WRONG_POSTS[fault](met)})


def test_a_member_notices_that_its_own_keys_were_replaced():
    met = Introduction()
    with pytest.raises(ValueError, match="this site's keys"):
        met.a.meet(met.posts | {"a": met.post("a")})


def test_members_trust_each_other_while_the_authority_is_replaced():
    both = (new_authority(), new_authority())
    for authority in both:
        authority.trusted_pem = both[0].ca_pem + both[1].ca_pem
    members = {name: Member(certificate_of(name, both[name == "b"]), "abc", 3, b"") for name in "abc"}
    posts = {name: member.introduce() for name, member in members.items()}
    assert [list(member.meet(posts)) for member in members.values()] == [["a", "b", "c"]] * 3
