"""A cluster's own certificate authority (CA). It does no file I/O.

Its certificates pass the strict RFC 5280 checks that Python's default context makes.
"""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
Validity = tuple[datetime, datetime]
"""A validity period: (from, until)."""
Extensions = Iterable[tuple[x509.ExtensionType, bool]]
"""Extensions, each with its "critical" flag."""


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA's certificate and private key."""

    certificate: x509.Certificate
    key: Key

    @classmethod
    def new(cls, name: str, validity: Validity) -> Authority:
        key = ec.generate_private_key(ec.SECP256R1())
        extensions = (
            (x509.BasicConstraints(ca=True, path_length=0), True),
            (_usage(authority=True), True),
            (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
        )
        draft = _draft(_name(name), key.public_key(), validity, extensions).issuer_name(_name(name))
        return cls(draft.sign(key, hashes.SHA256()), key)

    @classmethod
    def read(cls, certificate_pem: bytes, key_pem: bytes) -> Authority:
        """Load a CA from PEM data. Raises `ValueError`."""
        try:
            certificate = x509.load_pem_x509_certificate(certificate_pem)
            key = serialization.load_pem_private_key(key_pem, None)
        except (ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise ValueError(
                "expected a certificate and a key without a password, in PEM format"
            ) from error
        if not isinstance(key, Key) or key.public_key() != certificate.public_key():
            raise ValueError("the key does not match the certificate, or is neither ECDSA nor RSA")
        return cls(certificate, key)

    def issue(
        self, host_id: str, names: Iterable[str], validity: Validity
    ) -> tuple[x509.Certificate, Key]:
        """Issue a client and server certificate for a host, and for its admin API at `names`."""
        key = ec.generate_private_key(ec.SECP256R1())
        all_names = dict.fromkeys((x509.DNSName(host_id), *map(_alternative, names)))
        both_ends = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
        extensions = (
            (x509.BasicConstraints(ca=False, path_length=None), True),
            (_usage(authority=False), True),
            (x509.ExtendedKeyUsage(both_ends), False),
            (x509.SubjectAlternativeName(all_names), False),
            (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
            (x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), False),
        )
        return self._sign(_draft(_name(host_id), key.public_key(), validity, extensions)), key

    def renew(self, old: x509.Certificate, validity: Validity) -> x509.Certificate:
        """Reissue a certificate, even the CA's, with the same names and key for a new period."""
        extensions = [(one.value, one.critical) for one in old.extensions]
        return self._sign(_draft(old.subject, old.public_key(), validity, extensions))

    def has_signed(self, certificate: x509.Certificate) -> bool:
        try:
            certificate.verify_directly_issued_by(self.certificate)
        except ValueError, TypeError, InvalidSignature:
            return False
        return True

    def _sign(self, draft: x509.CertificateBuilder) -> x509.Certificate:
        return draft.issuer_name(self.certificate.subject).sign(self.key, hashes.SHA256())


def pem_of(item: x509.Certificate | Key) -> bytes:
    """Encode a certificate, or an unencrypted key, as PEM."""
    pem = serialization.Encoding.PEM
    if isinstance(item, x509.Certificate):
        return item.public_bytes(pem)
    return item.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _draft(
    subject: x509.Name, key: CertificatePublicKeyTypes, validity: Validity, extensions: Extensions
) -> x509.CertificateBuilder:
    draft = x509.CertificateBuilder().subject_name(subject).public_key(key)
    for extension, critical in extensions:
        draft = draft.add_extension(extension, critical)
    draft = draft.not_valid_before(validity[0]).not_valid_after(validity[1])
    return draft.serial_number(x509.random_serial_number())


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _alternative(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _usage(*, authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not authority,
        key_cert_sign=authority,
        crl_sign=authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
