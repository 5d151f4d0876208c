"""The federation's certificate authority, and the certificates that it issues."""

import asyncio
import base64
from dataclasses import replace
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from tests.unit.operator.hub.factories import NOON, UID

from fedward_operator.hub.authority_secret import read_authority
from fedward_operator.hub.cache import HubCaches, SigningRequest, SiteView, view_secret
from fedward_operator.hub.certificates import Deny, HubAuthority, Sign, SigningReconciler, judge
from fedward_operator.hub.children import Owner
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.naming import SIGNER, certificate_request
from fedward_protocol import pki
from fedward_protocol.pki import Authority, Identity, gateway_name

FEDERATION, DAY = "fed.example.org", timedelta(days=1)
OLD, NEW = Authority.create(FEDERATION, NOON), Authority.create(FEDERATION, NOON)
OWNER = Owner("research", "glioma", UID)


def files_of(authority, *trusted):
    bundle = b"".join(each.ca_pem for each in trusted)
    return {"tls.crt": authority.ca_pem, "tls.key": authority.key_pem, "ca.crt": bundle}


class Api:
    """An API server with one Secret and some FederatedSites."""

    find, apply_status = Client.find, Client.apply_status

    def __init__(self, files=None, sites=()):
        self.secret = files and {"data": {name: base64.b64encode(text).decode() for name, text in files.items()}}
        self.sites, self.applied = {site["metadata"]["name"]: site for site in sites}, []

    async def get(self, kind, namespace, name):
        found = self.secret if kind.name == "Secret" else self.sites.get(name)
        if not found:
            raise ApiError(404, "NotFound", name)
        return found

    async def apply(self, kind, manifest, *, subresource=""):
        conditions = manifest.get("status", {}).get("conditions", [])
        self.applied += [each["type"] for each in conditions] or [f"{kind.name} {subresource}".strip()]

    create_if_missing = apply


async def load(api, now=lambda: NOON):
    authority = HubAuthority(api, FEDERATION, "fedward", "authority", lambda: None, now, create=False)
    task = asyncio.create_task(authority.run())
    await asyncio.sleep(0.01)
    task.cancel()
    return authority


async def test_additional_trusted_authorities_are_distributed():
    authority = await load(Api(files_of(OLD, NEW, OLD)))

    assert authority.current.trusted_pem == OLD.ca_pem + NEW.ca_pem


def test_a_company_root_that_signed_the_authority_does_not_become_trusted():
    root_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    root = certificate(root_key, None)
    ours = certificate(key, f"spiffe://{FEDERATION}", root, root_key)
    files = {"tls.crt": ours + root, "tls.key": key_pem(key), "ca.crt": root}

    assert read_authority(FEDERATION, files).trusted_pem == ours


def certificate(key, uri, issuer=None, issuer_key=None):
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, uri or "Example Company")])
    signer = x509.load_pem_x509_certificate(issuer).subject if issuer else name
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(signer).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(NOON - DAY).not_valid_after(NOON + DAY)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    if uri:
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
        builder = builder.add_extension(names, critical=False)
    return builder.sign(issuer_key or key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def key_pem(key):
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


@pytest.mark.parametrize(
    ("files", "error"),
    [
        ({}, r"tls\.crt is missing"),
        ({"tls.crt": b"x"}, r"tls\.key is missing"),
        ({"tls.crt": b"x", "tls.key": OLD.key_pem}, r"tls\.crt is not a list of PEM certificates"),
        ({**files_of(OLD), "ca.crt": b"x"}, r"ca\.crt is not"),
        ({**files_of(OLD), "tls.key": NEW.key_pem}, "key is not its certificate's"),
        (files_of(Authority.create("other.example", NOON)), f"is not of {FEDERATION}"),
    ],
)
def test_an_unusable_authority_is_refused_with_the_reason(files, error):
    with pytest.raises(ValueError, match=error):
        read_authority(FEDERATION, files)


async def test_an_aggregators_certificate_is_renewed_after_two_thirds_of_its_life_and_for_a_new_authority():
    time = [NOON]
    authority, other = await load(Api(files_of(OLD)), now=lambda: time[-1]), await load(Api(files_of(NEW)))
    manifest = authority.aggregator_secret(OWNER)
    manifest["metadata"]["uid"] = "s1"
    content = view_secret(manifest).content
    issued = x509.load_pem_x509_certificate(base64.b64decode(manifest["data"]["tls.crt"]))
    names = issued.extensions.get_extension_for_class(x509.SubjectAlternativeName).value

    assert names.get_values_for_type(x509.DNSName)[:2] == [
        "glioma.research.fed.example.org",
        "glioma-aggregator.research.svc",
    ]
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == [f"spiffe://{FEDERATION}/job/{UID}"]
    life = issued.not_valid_after_utc - NOON
    time.append(NOON + life * 0.66)
    assert authority.is_current(content)
    time.append(NOON + life * 0.67)
    assert not authority.is_current(content)
    assert not other.is_current(content)


GATEWAY = gateway_name("north", FEDERATION)
INVITED = SiteView("north", "1", 1, {}, {}, "automatic", revoked=False)
MANUAL, REVOKED = replace(INVITED, approval="manual"), replace(INVITED, revoked=True)
MEMBER = "system:serviceaccount:fedward-site-north:fedward-site"


def pem(name="north", role="site", federation=FEDERATION, names=(GATEWAY,)):
    return pki.request_certificate(Identity(federation, role, name), names)[1]


REQUEST = SigningRequest(
    *("fedward-site-north", "2", "system:serviceaccount:fedward-site-north:fedward-invitation", pem()),
    approved=False,
    settled=False,
)


@pytest.mark.parametrize(
    ("change", "site", "joins"),
    [
        ({}, INVITED, True),
        ({}, MANUAL, None),
        ({"approved": True}, MANUAL, True),
        ({"user": MEMBER}, MANUAL, False),
        ({"settled": True}, INVITED, None),
    ],
    ids=["invited", "waits for approval", "approved", "renews", "settled"],
)
def test_an_invited_site_gets_its_certificate(change, site, joins):
    verdict = judge(replace(REQUEST, **change), site, FEDERATION)

    assert (verdict.joins if isinstance(verdict, Sign) else verdict) == joins


@pytest.mark.parametrize("approved", [False, True])
@pytest.mark.parametrize(
    ("change", "site", "reason"),
    [
        ({"user": "system:serviceaccount:fedward-site-south:fedward-site"}, INVITED, "south may only create"),
        ({"user": "system:serviceaccount:fedward-site-north:default"}, INVITED, "not the account of a site"),
        ({"user": "kubernetes-admin"}, INVITED, "not the account of a site"),
        ({"name": "fedward-site-north-2"}, INVITED, "may only create the request fedward-site-north"),
        ({}, None, "not invited"),
        ({}, REVOKED, "revoked"),
        ({"pem": b"nothing"}, INVITED, "invalid request"),
        ({"pem": pem("south")}, INVITED, "is for spiffe://fed.example.org/site/south"),
        ({"pem": pem("", role="hub")}, INVITED, "is for spiffe://fed.example.org/hub"),
        ({"pem": pem(federation="other.example")}, INVITED, "is for spiffe://other.example/site/north"),
        ({"pem": pem(names=())}, INVITED, "must have gateway.north"),
        ({"pem": pem(names=(GATEWAY, "brain.research.fed.example.org"))}, INVITED, "as its only DNS name"),
    ],
)
def test_every_other_request_is_denied_even_if_somebody_approved_it(change, site, reason, approved):
    verdict = judge(replace(REQUEST, approved=approved, **change), site, FEDERATION)

    assert isinstance(verdict, Deny)
    assert reason in verdict.message


@pytest.mark.parametrize(
    ("spec", "applied"),
    [
        ({}, ["Approved", "ServiceAccount", "CertificateSigningRequest status"]),
        ({"revoked": True}, ["Denied"]),
        (None, ["Denied"]),
    ],
)
async def test_a_request_is_judged_by_the_site_at_the_api_server_not_in_the_cache(spec, applied):
    site = {"metadata": {"name": "north", "uid": "1", "resourceVersion": "1"}}
    api = Api(files_of(OLD), [] if spec is None else [{**site, "spec": spec}])
    caches = HubCaches(lambda _: None, lambda _: None, lambda _: None, lambda: NOON)
    caches.sites.put({**site, "spec": {}})
    request = {"signerName": SIGNER, "username": REQUEST.user, "request": base64.b64encode(REQUEST.pem).decode()}
    metadata = {"name": certificate_request("north"), "uid": "2", "resourceVersion": "1"}
    caches.requests.put({"metadata": metadata, "spec": request})

    await SigningReconciler(api, caches, await load(api), DAY, lambda: NOON).reconcile(certificate_request("north"))

    assert api.applied == applied
