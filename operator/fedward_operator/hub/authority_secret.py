"""Read the Secret of the certificate authority. The CLI imports this too, so it needs no API client."""

from __future__ import annotations

from collections.abc import Mapping

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from fedward_protocol.pki import Authority, is_authority


def read_authority(federation: str, files: Mapping[str, bytes]) -> Authority:
    """Read a CA from the files of its Secret: tls.crt, tls.key and, for more trusted CAs, ca.crt.

    Raises:
        ValueError: a file is missing or invalid.
    """
    for name in ("tls.crt", "tls.key"):
        if not files.get(name):
            raise ValueError(f"{name} is missing")
    signer, *_ = _certificates(files, "tls.crt")
    others = _certificates(files, "ca.crt") if files.get("ca.crt", b"").strip() else []
    # Trusting a company's root would admit everybody whom that company certifies.
    trusted = [signer, *(each for each in others if each != signer and is_authority(each, federation))]
    bundle = b"".join(each.public_bytes(Encoding.PEM) for each in trusted)
    try:
        return Authority.load(federation, signer.public_bytes(Encoding.PEM), files["tls.key"], bundle)
    except TypeError as error:
        raise ValueError("tls.key is encrypted; store it without a password") from error


def _certificates(files: Mapping[str, bytes], name: str) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(files[name])
    except ValueError as error:
        raise ValueError(f"{name} is not a list of PEM certificates") from error
