"""The matrix of test_certificates.py: chains, CA files, and the cause of each refusal."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Flag, auto

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from .pki import DAY, FUTURE, NOW, PAST, Issued, exclude, key_usage, names, permit, policy


class Role(Flag):
    """The part that the holder of a certificate plays for the member that judges it."""

    CLIENT = auto()
    CALLING_PEER = auto()
    CALLED_PEER = auto()

    CALLERS = CLIENT | CALLING_PEER
    PEERS = CALLING_PEER | CALLED_PEER
    ALL = CLIENT | PEERS


@dataclass
class Case:
    name: str
    listed: Sequence[Issued]
    shown: Sequence[Issued]
    # A pattern for our log. Empty if the chain is accepted in every role.
    cause: str = ""
    refused_as: Role = Role.ALL
    options: Mapping[str, object] = field(default_factory=dict)
    revoked: Issued | None = None
    # etcd gives this verdict if it was built with at least Go 1.N.
    since_go: int = 0
    # Roles in which etcd gives the opposite verdict. kv-server/design/members-and-access.md lists these differences.
    differs_as: Role | None = None


# The holder has this address. Its peer URL has HOST, and a reverse lookup gives REVERSE_NAME.
ADDRESS = "127.0.0.2"
HOST = "m2.etcd"
REVERSE_NAME = "pod.zone.nodes"

OWN_NAMES = (f"DNS:{HOST}", f"IP:{ADDRESS}")
HOSTS = names(*OWN_NAMES)
CA = x509.BasicConstraints(True, None)
NO_CA = x509.BasicConstraints(False, None)
FOR_CLIENTS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
FOR_SERVERS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
FOR_ANY = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE])
PRIVATE = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.6.1.4.1.32473.1"), b"\5\0")
UNUSUAL = tuple(x509.UnrecognizedExtension(x509.ObjectIdentifier(it), b"") for it in ("2.999.1", "1.2" + ".300" * 25))
ROOT = Issued("root", None, CA)


def leaf(issuer: Issued | None, *extensions: x509.ExtensionType) -> Issued:
    return Issued("leaf", issuer, HOSTS, *extensions)


def signed(name: str, holder: Issued, cause: str = "", refused_as: Role = Role.ALL, since_go: int = 0) -> Case:
    """The usual setup: the top of the chain is listed, and the holder shows the rest."""
    chain = [holder]
    while chain[-1].issuer is not chain[-1]:
        chain.append(chain[-1].issuer)
    return Case(name, chain[-1:], chain[:-1] or chain, cause, refused_as, since_go=since_go)


def essentials() -> Iterator[Case]:
    yield signed("ordinary", leaf(ROOT, NO_CA))
    yield signed("signed by a listed application", leaf(Issued("app", None, NO_CA)), "lacks CA:TRUE")
    yield signed("a wildcard above one label", Issued("leaf", ROOT, names("DNS:*.etcd", "DNS:*.nodes")))
    yield signed("CA:TRUE", leaf(ROOT, CA))


def leaves() -> Iterator[Case]:
    for kind, issuer in (("signed", ROOT), ("listed", None)):
        yield signed(f"{kind}, expired", Issued("leaf", issuer, HOSTS, dates=PAST), "it has expired")
        yield signed(f"{kind}, early", Issued("leaf", issuer, HOSTS, dates=FUTURE), "it is not valid yet")
        yield signed(f"{kind}, for clients", leaf(issuer, FOR_CLIENTS), "serverAuth", Role.CALLED_PEER)
        yield signed(f"{kind}, for servers", leaf(issuer, FOR_SERVERS), "clientAuth", Role.CALLERS)
        yield signed(f"{kind}, for any use", leaf(issuer, FOR_ANY, NO_CA))
        yield signed(f"{kind}, critical extension", leaf(issuer, PRIVATE), "critical extension")
        yield signed(f"{kind}, version 1", Issued(HOST, issuer).as_version_1(), "not made for", Role.CALLED_PEER)
    yield signed("optional extension", Issued("leaf", ROOT, HOSTS, optional=(PRIVATE,)))
    yield signed("unusual identifiers", Issued("leaf", ROOT, HOSTS, optional=UNUSUAL))
    yield signed("not for signatures", Issued("leaf", ROOT, HOSTS, key_usage(enciphers=True), key=_rsa(2048)))
    holder = leaf(ROOT)
    yield Case("listed without its issuer", [holder], [holder])
    yield Case("the sibling of a listed one", [holder], [leaf(ROOT)], "not signed by")
    yield Case("self-signed", [ROOT], [leaf(None, CA)], "not signed by")
    yield Case("none", [ROOT], [], "is missing")


def anchors() -> Iterator[Case]:
    yield from _issuers(None)
    yield signed("version 1", leaf(Issued("issuer", None).as_version_1()))
    yield signed("self-signed with SHA-1", leaf(Issued("issuer", None, CA).with_sha1()))


def intermediates() -> Iterator[Case]:
    yield from _issuers(ROOT)
    yield signed("version 1", leaf(Issued("issuer", ROOT).as_version_1()), "lacks CA:TRUE")


def _issuers(above: Issued | None) -> Iterator[Case]:
    def below(*extensions: x509.ExtensionType) -> Issued:
        return leaf(Issued("issuer", above, *extensions))

    yield signed("CA:FALSE", below(NO_CA, key_usage(certifies=True)), "lacks CA:TRUE")
    yield signed("no basicConstraints", below(key_usage(certifies=True)), "lacks CA:TRUE")
    yield signed("keyCertSign", below(CA, key_usage(certifies=True)))
    yield signed("no keyCertSign", below(CA, key_usage(signs=True)), "keyCertSign")
    yield signed("for clients", below(CA, FOR_CLIENTS), "issuer whose extendedKeyUsage", Role.CALLED_PEER)
    yield signed("for servers", below(CA, FOR_SERVERS), "issuer whose extendedKeyUsage", Role.CALLERS)
    yield signed("for any use", below(CA, FOR_ANY))
    yield signed("critical extension", below(CA, PRIVATE), "issuer with an unsupported critical")
    yield signed("unusual identifiers", leaf(Issued("issuer", above, CA, optional=UNUSUAL)))
    yield signed("constrained", below(CA, permit("DNS:other")), "nameConstraints")
    yield signed("expired", leaf(Issued("issuer", above, CA, dates=PAST)), "issuer that has expired")
    yield signed("early", leaf(Issued("issuer", above, CA, dates=FUTURE)), "issuer that is not valid yet")
    yield signed("from before 1970", leaf(Issued("issuer", above, CA, dates=(NOW.replace(1960), NOW + DAY))))
    yield signed("pathlen 0 above the leaf", below(x509.BasicConstraints(True, 0)))
    for length, cause in ((0, "pathlen"), (1, ""), (2**31 - 1, "")):
        issuer = Issued("issuer", above, x509.BasicConstraints(True, length))
        yield signed(f"pathlen {length} above an intermediate", leaf(Issued("lower", issuer, CA)), cause)


def chains() -> Iterator[Case]:
    upper = Issued("upper", ROOT, CA)
    lower = Issued("lower", upper, CA)
    holder = leaf(lower)
    other = Issued("other", None, CA)
    yield Case("unordered, with extras", [ROOT], [holder, other, ROOT, upper, lower])
    yield Case("a gap", [ROOT], [holder, lower], "not signed by")
    yield Case("only the intermediate is listed", [lower], [holder])
    yield Case("brings its own root", [other], [holder, lower, upper, ROOT], "not signed by")
    yield Case("followed by a listed one", [ROOT], [leaf(other), ROOT], "not signed by")
    yield Case("cross-signed", [other], [leaf(ROOT), ROOT, Issued("root", other, CA, key=ROOT.key)])
    yield Case("a cycle", [ROOT], [holder, lower, Issued("upper", lower, CA, key=upper.key)], "not signed by")
    yield Case("a renewed root", [Issued("root", None, CA, key=ROOT.key, dates=PAST), ROOT], [leaf(ROOT)])
    expired = Issued("upper", ROOT, CA, key=upper.key, dates=PAST)
    yield Case("a renewed intermediate", [expired, ROOT], [leaf(upper), expired, upper])

    namesake = Issued("root", None, CA)
    yield Case("a root with the same name", [namesake], [leaf(ROOT)], "its key does not")
    yield Case("two roots with one name", [namesake, ROOT], [leaf(ROOT)])
    yield signed("named like its root", Issued("root", ROOT, HOSTS))
    for number in range(8):
        lower = Issued(f"level {number}", lower, CA)
    yield signed("ten intermediates", leaf(lower))


def constraints() -> Iterator[Case]:
    for rule, name, is_allowed in (
        (permit("DNS:ETCD", "IP:127.0.0.0/8"), "DNS:etcd", True),
        (permit("DNS:.etcd"), "DNS:etcd", False),
        (permit("DNS:etcd"), "DNS:notetcd", False),
        (permit("DNS:etcd"), "DNS:*.etcd", True),
        (exclude("DNS:secret"), "DNS:a.secret", False),
        (permit("IP:127.0.0.0/30"), "IP:127.0.0.4", False),
        (permit("IP:127.0.0.0/8"), "IP:::1", False),
        (exclude("IP:127.1.0.0/16"), "IP:127.1.2.3", False),
        (permit("URI:mesh.test"), "URI:spiffe://mesh.test/app", True),
        (permit("URI:mesh.test"), "URI:spiffe://mesh.test@other.test/app", False),
        (permit("email:corp.test"), "email:app@corp.test", True),
        (exclude("email:app@corp.test"), "email:app@CORP.test", False),
    ):
        holder = Issued("leaf", Issued("root", None, CA, rule), names(*OWN_NAMES, name))
        yield signed(f"{name} under {rule}", holder, "" if is_allowed else "nameConstraints")

    strict = Issued("root", None, CA, exclude("DNS:db.secret"))
    wildcard = Issued("leaf", strict, names(*OWN_NAMES, "DNS:*.secret"))
    yield signed("a wildcard over an excluded name", wildcard, "nameConstraints", since_go=26)
    middle = Issued("middle", strict, CA, names("DNS:db.secret"))
    yield signed("an intermediate with an excluded name", leaf(middle), "nameConstraints", since_go=26)
    hostless = Issued("leaf", strict, names(*OWN_NAMES, "URI:urn:app"))
    yield signed("a URI without a host", hostless, "nameConstraints", since_go=26)
    yield signed("an excluded common name", Issued("db.secret", strict, HOSTS))
    directory = permit("dirName:O=corp")
    yield signed("a critical directory name", leaf(Issued("root", None, CA, directory)), "critical extension")
    yield signed("an optional directory name", leaf(Issued("root", None, CA, optional=(directory,))))


def policies() -> Iterator[Case]:
    first, second, every = policy("1.2.3.1"), policy("1.2.3.2"), policy("2.5.29.32.0")
    first_to_second = x509.UnrecognizedExtension(
        ExtensionOID.POLICY_MAPPINGS, bytes.fromhex("300c300a06032a030106032a0302")
    )
    yield signed("not required", leaf(Issued("middle", ROOT, CA, first), second))
    for name, above, own, is_allowed in (
        ("the same", [first], [first], True),
        ("another", [first], [second], False),
        ("none", [first], [], False),
        ("below any", [every], [second], True),
        ("any", [first], [every], True),
        ("any, inhibited", [first, x509.InhibitAnyPolicy(0)], [every], False),
        ("mapped", [first, first_to_second], [second], True),
        ("mapped away", [first, first_to_second], [first], False),
    ):
        middle = Issued("middle", ROOT, CA, x509.PolicyConstraints(0, None), *above)
        yield signed(name, leaf(middle, *own), "" if is_allowed else "policy", since_go=24)


def hosts() -> Iterator[Case]:
    for texts, refused_as in (
        ([f"DNS:{HOST}"], None),
        (["DNS:M2.Etcd", "DNS:not a name"], None),
        (["DNS:*.nodes"], Role.CALLED_PEER),
        (["URI:spiffe://mesh.test/app"], Role.CALLED_PEER),
        (["DNS:*", "DNS:m*.etcd", "DNS:*.*", "DNS:*.m2.etcd"], Role.PEERS),
        (["DNS:localhost"], Role.PEERS),
        (["IP:127.0.0.3"], Role.PEERS),
    ):
        holder = Issued(HOST, ROOT, names(*texts))
        yield signed(" ".join(texts), holder, "not made for" if refused_as else "", refused_as or Role.ALL)
    yield Case("only the address", [ROOT], [Issued(HOST, ROOT, names(f"IP:{ADDRESS}"))], differs_as=Role.CALLED_PEER)


def restrictions() -> Iterator[Case]:
    middle = Issued("middle", ROOT, CA)
    shown = [Issued("leaf", middle, names(*OWN_NAMES, "DNS:*.peers")), middle]
    for name, cause in (("leaf", ""), ("middle", "common name")):
        yield Case(f"only {name}", [ROOT], shown, cause, Role.PEERS, {"peer-cert-allowed-cn": name})
    for host, cause in (("a.peers", ""), ("a.b.peers", "allowed host names")):
        options = {"peer-cert-allowed-hostname": host, "client-cert-allowed-hostname": host}
        yield Case(f"only {host}", [ROOT], shown, cause, options=options)
    yield Case("revoked", [ROOT], shown, "revoked", revoked=shown[0], differs_as=Role.CALLED_PEER)
    yield Case("a revoked intermediate", [ROOT], shown, "revoked", revoked=middle, differs_as=Role.CALLED_PEER)
    yield Case("revoked, but listed and not shown", [middle], shown[:1], revoked=middle)


def algorithms() -> Iterator[Case]:
    with_rsa = Issued("root", None, CA, key=_rsa(2048))
    yield signed("RSA with SHA-512", Issued("leaf", with_rsa, HOSTS, key=_rsa(2048), digest=hashes.SHA512))
    yield signed("RSA-PSS", Issued("leaf", with_rsa, HOSTS, has_pss=True))
    for name, key in (
        ("P-384", ec.generate_private_key(ec.SECP384R1())),
        ("Ed25519", ed25519.Ed25519PrivateKey.generate()),
    ):
        yield signed(name, Issued("leaf", Issued("root", None, CA, key=key), HOSTS, key=key))
    yield signed("SHA-1", leaf(ROOT).with_sha1(), "SHA-1", since_go=18)
    for cause, holder in (
        ("P-521", leaf(Issued("root", None, CA, key=ec.generate_private_key(ec.SECP521R1())))),
        ("ECDSA with SHA-512", Issued("leaf", ROOT, HOSTS, digest=hashes.SHA512)),
        ("RSA below 2048", leaf(Issued("root", None, CA, key=_rsa(1024)))),
        ("handshake, or is RSA below 2048", Issued("leaf", ROOT, HOSTS, key=_rsa(1536))),
    ):
        yield Case(cause, [holder.issuer], [holder], cause, differs_as=Role.ALL)


def _rsa(bits: int) -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, bits)


GROUPS = [leaves, anchors, intermediates, chains, constraints, policies, hosts, restrictions, algorithms]
