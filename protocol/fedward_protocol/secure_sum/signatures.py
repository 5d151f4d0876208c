"""Sign a member's public key with its site's certificate, so that the hub cannot replace the key."""

from __future__ import annotations

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fedward_protocol.pki import Certificate, Identity

_ECDSA = ec.ECDSA(hashes.SHA256())


def sign(own: Certificate, text: bytes) -> bytes:
    """Sign with the key of the site's certificate.

    Raises:
        ValueError: it is a key of another kind.
    """
    key = serialization.load_pem_private_key(own.credentials.key_pem, None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("the site's key is not an elliptic-curve key")
    return key.sign(text, _ECDSA)


def verify(own: Certificate, site: str, pem: bytes, signature: bytes, text: bytes) -> str:
    """Check a signature and its certificate, which the federation must have issued to `site`. Return its SHA-256.

    Raises:
        Exception: either is not valid. The parsers of certificates raise many kinds.
    """
    certificate = x509.load_pem_x509_certificate(pem)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    if Identity(own.identity.federation, "site", site).uri not in names.get_values_for_type(
        x509.UniformResourceIdentifier
    ):
        raise ValueError("the certificate is another site's")
    if not certificate.not_valid_before_utc <= datetime.now(UTC) < certificate.not_valid_after_utc:
        raise ValueError("the certificate is not valid now; check both sites' clocks if this recurs")
    trusted = {  # by key: during a rotation two authorities have the same name
        each.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest: each
        for each in x509.load_pem_x509_certificates(own.credentials.ca_pem)
    }
    issuer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    if issuer is None or issuer not in trusted:
        raise ValueError(
            "the certificate is from a CA that this site does not trust. If the hub's CA has just changed, this "
            "passes by itself; otherwise inform the hub's administrator"
        )
    certificate.verify_directly_issued_by(trusted[issuer])
    key = certificate.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise ValueError("the certificate's key is not an elliptic-curve key")
    key.verify(signature, text, _ECDSA)
    return certificate.fingerprint(hashes.SHA256()).hex()
