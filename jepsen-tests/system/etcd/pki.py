"""Certificates of any shape, including those that a careful authority would not issue."""

from __future__ import annotations

import ipaddress
import ssl
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey

NOW = datetime.now(UTC)
DAY = timedelta(days=1)
PAST = (NOW - 2 * DAY, NOW - DAY)
PRESENT = (NOW - DAY, NOW + DAY)
FUTURE = (NOW + DAY, NOW + 2 * DAY)

_VERSION_3 = bytes.fromhex("a003020102")
_ECDSA_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
_ECDSA_SHA1 = bytes.fromhex("300906072a8648ce3d0401")


class Issued:
    """A certificate with its key, self-signed if it has no issuer. Extensions are critical unless `optional`."""

    def __init__(
        self,
        name: str,
        issuer: Issued | None,
        *extensions: x509.ExtensionType,
        optional: tuple[x509.ExtensionType, ...] = (),
        dates: tuple[datetime, datetime] = PRESENT,
        key: Key | None = None,
        digest: type[hashes.SHA256 | hashes.SHA384 | hashes.SHA512] = hashes.SHA256,
        has_pss: bool = False,
    ) -> None:
        self.subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        self.key: Key = key or ec.generate_private_key(ec.SECP256R1())
        self.issuer: Issued = issuer or self
        self.serial = x509.random_serial_number()

        builder = x509.CertificateBuilder().subject_name(self.subject).issuer_name(self.issuer.subject)
        builder = builder.public_key(self.key.public_key()).serial_number(self.serial)
        builder = builder.not_valid_before(dates[0]).not_valid_after(dates[1])
        for extension in (*extensions, *optional):
            builder = builder.add_extension(extension, critical=extension not in optional)
        algorithm = None if isinstance(self.issuer.key, ed25519.Ed25519PrivateKey) else digest()
        pss = padding.PSS(padding.MGF1(digest()), padding.PSS.DIGEST_LENGTH) if has_pss else None
        made = builder.sign(self.issuer.key, algorithm, rsa_padding=pss)
        self._fields = _content(made.tbs_certificate_bytes)
        self.pem = made.public_bytes(serialization.Encoding.PEM).decode()

    def as_version_1(self) -> Issued:
        return self._sign_again(self._fields.removeprefix(_VERSION_3), _ECDSA_SHA256, hashes.SHA256())

    def with_sha1(self) -> Issued:
        return self._sign_again(self._fields.replace(_ECDSA_SHA256, _ECDSA_SHA1), _ECDSA_SHA1, hashes.SHA1())

    def key_pem(self) -> str:
        form = serialization.PrivateFormat.PKCS8
        return self.key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption()).decode()

    def revocation(self) -> bytes:
        """Returns a revocation list of its issuer that names it."""
        entry = x509.RevokedCertificateBuilder().serial_number(self.serial).revocation_date(NOW).build()
        builder = x509.CertificateRevocationListBuilder().issuer_name(self.issuer.subject)
        builder = builder.last_update(NOW).next_update(NOW + DAY).add_revoked_certificate(entry)
        return builder.sign(self.issuer.key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)

    def _sign_again(self, fields: bytes, algorithm: bytes, digest: hashes.HashAlgorithm) -> Issued:
        """Makes a form that the library refuses to write."""
        assert isinstance(self.issuer.key, ec.EllipticCurvePrivateKey)
        signed = _element(0x30, fields)
        signature = _element(0x03, b"\0" + self.issuer.key.sign(signed, ec.ECDSA(digest)))
        self.pem = ssl.DER_cert_to_PEM_cert(_element(0x30, signed + algorithm + signature))
        return self


def names(*texts: str) -> x509.SubjectAlternativeName:
    """Takes names as OpenSSL writes them, such as `DNS:localhost`."""
    return x509.SubjectAlternativeName(map(_general_name, texts))


def permit(*texts: str) -> x509.NameConstraints:
    return x509.NameConstraints(map(_general_name, texts), None)


def exclude(*texts: str) -> x509.NameConstraints:
    return x509.NameConstraints(None, map(_general_name, texts))


def key_usage(*, signs: bool = False, enciphers: bool = False, certifies: bool = False) -> x509.KeyUsage:
    return x509.KeyUsage(signs, False, enciphers, False, False, certifies, False, False, False)


def policy(number: str) -> x509.CertificatePolicies:
    return x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier(number), None)])


def _general_name(text: str) -> x509.GeneralName:
    kind, name = text.split(":", 1)
    if kind == "IP":
        return x509.IPAddress(ipaddress.ip_network(name) if "/" in name else ipaddress.ip_address(name))
    if kind == "dirName":
        return x509.DirectoryName(x509.Name.from_rfc4514_string(name))
    if kind == "URI":
        return x509.UniformResourceIdentifier(name)
    if kind == "email":
        return x509.RFC822Name(name)
    assert kind == "DNS"
    return x509.DNSName(name)


def _element(tag: int, content: bytes) -> bytes:
    """Encodes an element of DER."""
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag] if len(content) < 0x80 else [tag, 0x80 + len(size)]) + size + content


def _content(element: bytes) -> bytes:
    return element[2 + max(element[1] - 0x80, 0) :]
