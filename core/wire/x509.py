"""Reads the validity period and names from this host's own certificate files.

The `ssl` module does not expose those. Peers' certificates are validated only by OpenSSL.
"""

from dataclasses import dataclass

lazy from cryptography import x509  # slow, and only TLS needs it


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate's validity period, in Unix seconds, and its names."""

    starts_at: float
    ends_at: float
    names: frozenset[str]
    """The host IDs that it certifies: its DNS names, or else its common name."""


def certificates(pem: bytes) -> list[Certificate]:
    """Return the certificates of a PEM file in their order, or none if one cannot be parsed."""

    def names(certificate: x509.Certificate) -> frozenset[str]:
        try:
            extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
            dns_names = extension.value.get_values_for_type(x509.DNSName)
        except x509.ExtensionNotFound:
            dns_names = []
        common_names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return frozenset(dns_names or (str(name.value) for name in common_names))

    try:
        return [
            Certificate(
                certificate.not_valid_before_utc.timestamp(),
                certificate.not_valid_after_utc.timestamp(),
                names(certificate),
            )
            for certificate in x509.load_pem_x509_certificates(pem)
        ]
    except (
        ValueError,
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ):
        return []  # OpenSSL is more lenient, and decides whether the file can be used
