//! Certificates and keys in the forms that people have. The files with `localhost` have one pair, from 2020 to
//! 2120, and the key in both usual formats.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::tls::certificates::certificates;
use crate::tls::{ServedCertificate, Tls, TlsError};

const CERTIFICATE: &str = include_str!("localhost.pem");
const PKCS8: &str = include_str!("localhost.key");
const SEC1: &str = include_str!("localhost.sec1.key");
const RSA_CERTIFICATE: &str = include_str!("rsa.pem");
const PKCS1: &str = include_str!("rsa.key");

fn tls(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Tls {
    Tls { certificate: certificate.as_ref().to_vec(), key: key.as_ref().to_vec() }
}

/// Returns the bytes of the last section in a text in PEM format.
fn der(pem: &str) -> Vec<u8> {
    let section = pem.trim_end().rsplit("-----").nth(2).unwrap();
    STANDARD.decode(section.split_whitespace().collect::<String>()).unwrap()
}

#[test]
fn certificates_and_keys_are_read_in_all_usual_forms() {
    let indented = |text: &str| text.lines().map(|line| format!("    {line}\n")).collect::<String>();
    for (form, pair) in [
        ("PKCS#8", tls(CERTIFICATE, PKCS8)),
        ("SEC1 after the parameters of the curve", tls(CERTIFICATE, SEC1)),
        ("EC without its public part", tls(CERTIFICATE, include_str!("localhost.bare.key"))),
        ("PKCS#1", tls(RSA_CERTIFICATE, PKCS1)),
        ("lines of Windows", tls(CERTIFICATE.replace('\n', "\r\n"), PKCS8.replace('\n', "\r\n"))),
        ("byte-order marks", tls(format!("\u{feff}{CERTIFICATE}"), format!("\u{feff}{PKCS8}"))),
        ("text before", tls(format!("Issuer: C=Fran\u{e7}ais\n{CERTIFICATE}"), format!("Bag\n{PKCS8}"))),
        ("one file", tls(format!("{PKCS8}{CERTIFICATE}"), format!("{PKCS8}{CERTIFICATE}"))),
        ("indented", tls(indented(CERTIFICATE), indented(PKCS8))),
        ("DER", tls(der(CERTIFICATE), der(PKCS8))),
        ("PKCS#1 in DER", tls(der(RSA_CERTIFICATE), der(PKCS1))),
    ] {
        assert_eq!(pair.check(), Ok(()), "{form}");
    }
    let joined = format!("{}{RSA_CERTIFICATE}", CERTIFICATE.trim_end());
    assert_eq!(
        certificates(joined.as_bytes()).unwrap().len(),
        2,
        "no certificate may be lost between two files"
    );
}

#[test]
fn a_pair_that_cannot_serve_is_refused_with_its_cause() {
    let locked =
        "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----";
    let cut = &CERTIFICATE[..CERTIFICATE.len() / 2];
    for (pair, is_key, part) in [
        (tls("\n", PKCS8), false, "is empty"),
        (tls(CERTIFICATE, ""), true, "is empty"),
        (tls(PKCS8, CERTIFICATE), false, "were the two files exchanged?"),
        (tls(CERTIFICATE, CERTIFICATE), true, "has a certificate, but no private key"),
        (tls(CERTIFICATE, "-----BEGIN ENCRYPTED PRIVATE KEY-----"), true, "has an encrypted key"),
        (tls(CERTIFICATE, locked), true, "has an encrypted key"),
        (tls(CERTIFICATE, PKCS1), true, "does not belong to the certificate"),
        (tls(format!("{RSA_CERTIFICATE}{CERTIFICATE}"), PKCS8), false, "must begin with the certificate"),
        (tls(cut, PKCS8), false, "damaged or incomplete"),
        (tls(&der(CERTIFICATE)[..99], PKCS8), false, "damaged or incomplete"),
        (tls("x", PKCS8), false, "must be a file with a certificate in PEM format"),
    ] {
        let (found, text) = match pair.check().unwrap_err() {
            TlsError::Certificate(text) => (false, text),
            TlsError::Key(text) => (true, text),
        };
        assert!(found == is_key && text.contains(part), "{text:?} lacks {part:?}");
    }
}

#[test]
fn a_certificate_is_valid_only_for_its_time() {
    let year_ms = 31_556_952_000;
    let at = |year: u64| tls(CERTIFICATE, PKCS8).untimely((year - 1970) * year_ms);
    assert_eq!(at(2019), Some("has a certificate that is not valid yet"));
    assert_eq!(at(2026), None);
    assert_eq!(at(2121), Some("has a certificate that has expired"));
}

#[test]
fn a_pair_that_does_not_fit_leaves_the_earlier_one() {
    let served = ServedCertificate::new(&tls(CERTIFICATE, PKCS8)).unwrap();
    let before = format!("{served:?}");
    assert!(served.replace(&tls(RSA_CERTIFICATE, PKCS8)).is_err());
    assert_eq!(format!("{served:?}"), before);
    served.replace(&tls(RSA_CERTIFICATE, PKCS1)).unwrap();
    assert_ne!(format!("{served:?}"), before);
}
