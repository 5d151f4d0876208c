"""Identities, certificates and certificate requests."""

import stat
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from hypothesis import given
from hypothesis import strategies as st

from fedward_protocol import pki
from fedward_protocol.pki import Authority, Credentials, Identity, aggregator_name, gateway_name
from fedward_protocol.reasons import Reason, RefusedError

segments = st.from_regex(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", fullmatch=True)
federations = st.from_regex(r"[a-z0-9]([a-z0-9.-]{0,30}[a-z0-9])?", fullmatch=True)
identities = st.builds(Identity, federations, st.just("hub")) | st.builds(
    Identity, federations, st.sampled_from(["site", "job", "observer"]), segments
)


@given(identities)
def test_an_identity_is_read_back_from_its_uri(identity):
    assert Identity.parse(identity.uri) == identity


@pytest.mark.parametrize(
    "uri",
    [
        "",
        "https://fed.example/site/north",
        "spiffe://fed.example",
        "spiffe://fed.example/",
        "spiffe://fed.example/site",
        "spiffe://fed.example/site/",
        "spiffe://fed.example/site/north/",
        "spiffe://fed.example/site/north/south",
        "spiffe://fed.example/site/North",
        "spiffe://fed.example/site/nor th",
        "spiffe://fed.example/site/north\n",
        "spiffe://fed.example/hub/north",
        "spiffe://fed.example/observer",
        "spiffe://fed.example/admin/north",
        "spiffe://Fed.example/hub",
        "spiffe://fed.example:443/hub",
        "spiffe://user@fed.example/hub",
        "spiffe:///hub",
        "spiffe://-/hub",
        "spiffe://fed.example/site/" + "a" * 64,
        "spiffe://" + "a" * 254 + "/hub",
        "spiffe://fed.example/site/" + "a" * 5000,
    ],
)
def test_an_invalid_uri_is_refused(uri):
    with pytest.raises(RefusedError) as caught:
        Identity.parse(uri)
    assert caught.value.reason is Reason.IDENTITY_MISMATCH


def test_a_hub_has_no_name_and_the_others_have_one():
    for role, name in (("hub", "x"), ("site", ""), ("job", "")):
        with pytest.raises(RefusedError):
            Identity("fed.example", role, name)


def test_server_names_are_subdomains_of_the_federation():
    assert gateway_name("north", "fed.example") == "gateway.north.fed.example"
    assert aggregator_name("brain-tumour", "research", "fed.example") == "brain-tumour.research.fed.example"


NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)
AUTHORITY = Authority.create("fed.example", NOW)


def issued():
    return AUTHORITY.issue(Identity("fed.example", "site", "north"), ["gateway.north.fed.example"], NOW, HOUR)


def test_a_certificate_has_the_identitys_uri_and_dns_names_and_is_no_authority():
    certificate = x509.load_pem_x509_certificate(issued().cert_pem)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == ["spiffe://fed.example/site/north"]
    assert names.get_values_for_type(x509.DNSName) == ["gateway.north.fed.example"]
    assert not certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    purposes = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert set(purposes) == {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}


def test_the_authority_cannot_sign_other_authorities():
    authority = x509.load_pem_x509_certificate(AUTHORITY.ca_pem)
    x509.load_pem_x509_certificate(issued().cert_pem).verify_directly_issued_by(authority)
    constraints = authority.extensions.get_extension_for_class(x509.BasicConstraints)
    assert (constraints.critical, constraints.value) == (True, x509.BasicConstraints(ca=True, path_length=0))


def test_a_certificate_has_the_given_lifetime_and_tolerates_a_slow_clock():
    certificate = x509.load_pem_x509_certificate(issued().cert_pem)
    assert certificate.not_valid_after_utc == NOW + HOUR
    assert NOW - timedelta(minutes=10) < certificate.not_valid_before_utc < NOW


def test_an_authority_issues_for_its_own_federation_only():
    with pytest.raises(ValueError, match=r"is not of fed\.example"):
        AUTHORITY.issue(Identity("other.example", "hub"), [], NOW, HOUR)


def test_written_credentials_replace_older_ones(tmp_path):
    issued().write(tmp_path / "tls")
    newer = issued()
    newer.write(tmp_path / "tls")
    assert Credentials.read(tmp_path / "tls") == newer
    assert sorted(path.name for path in (tmp_path / "tls").iterdir()) == ["ca.crt", "tls.crt", "tls.key"]


def test_only_the_owner_can_read_the_key_and_repr_hides_it(tmp_path):
    credentials = issued()
    credentials.write(tmp_path)
    assert stat.S_IMODE((tmp_path / "tls.key").stat().st_mode) == 0o600
    assert "PRIVATE" not in repr(credentials)


NORTH = Identity("fed.example", "site", "north")
NAME = "gateway.north.fed.example"
URI = x509.UniformResourceIdentifier(NORTH.uri)


def request(*names, key=None, subject=(), more=()):
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(subject))
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=True)
    for extension in more:
        builder = builder.add_extension(extension, critical=True)
    signed = builder.sign(key or ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def test_a_request_is_certified_for_its_own_key():
    key_pem, pem = pki.request_certificate(NORTH, [NAME])
    found = pki.read_request(pem)
    assert (found.identity, found.dns_names) == (NORTH, (NAME,))
    authority = Authority.create("fed.example", NOW)
    signed = authority.certify(found.key, found.identity, found.dns_names, NOW, timedelta(hours=1))
    certificate = x509.load_pem_x509_certificate(signed)
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(authority.ca_pem))
    key = serialization.load_pem_private_key(key_pem, None)
    assert certificate.public_key() == key.public_key()


@pytest.mark.parametrize(
    ("pem", "why"),
    [
        (b"", "not a valid PEM certificate request"),
        (b"-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n", "not a valid PEM"),
        (request(), "subject alternative names and nothing else"),
        (request(x509.DNSName(NAME)), "one URI"),
        (request(URI, x509.UniformResourceIdentifier("spiffe://fed.example/hub")), "one URI"),
        (request(URI, x509.RFC822Name("a@example.org")), "one URI and DNS names, nothing else"),
        (request(x509.UniformResourceIdentifier("https://example.org")), "not an identity of a federation"),
        (request(URI, key=ec.generate_private_key(ec.SECP384R1())), "not EC P-256"),
        (request(URI, key=rsa.generate_private_key(65537, 2048)), "not EC P-256"),
        (request(URI, subject=[x509.NameAttribute(NameOID.COMMON_NAME, "hub")]), "it has a subject"),
        (request(URI, more=[x509.BasicConstraints(ca=True, path_length=None)]), "nothing else"),
    ],
)
def test_any_other_request_is_refused(pem, why):
    with pytest.raises(ValueError, match=why):
        pki.read_request(pem)


def test_a_modified_request_is_refused():
    der = x509.load_pem_x509_csr(request(URI, x509.DNSName(NAME))).public_bytes(serialization.Encoding.DER)
    changed = x509.load_der_x509_csr(der.replace(b"gateway.north", b"gateway.south"))
    with pytest.raises(ValueError, match="not signed by its own key"):
        pki.read_request(changed.public_bytes(serialization.Encoding.PEM))


@given(st.binary(max_size=300))
def test_random_bytes_are_refused(junk):
    with pytest.raises(ValueError, match="it is not a valid PEM"):
        pki.read_request(junk)


def test_a_new_authority_is_trusted_beside_the_old_one():
    old, new = Authority.create("fed.example", NOW), Authority.create("fed.example", NOW)
    rotated = Authority.load("fed.example", new.ca_pem, new.key_pem, old.ca_pem + new.ca_pem)
    issued = rotated.issue(NORTH, [], NOW, timedelta(hours=1))
    assert issued.ca_pem == old.ca_pem + new.ca_pem
    with pytest.raises(ValueError, match=r"its ca\.crt lacks its tls\.crt"):
        Authority.load("fed.example", new.ca_pem, new.key_pem, old.ca_pem)
