//! Check of a request before it is served: the port's token or the client's certificate, and whether it comes from a
//! foreign web page. Users of the store are known to `router`.
//!
//! A page in a browser can send requests to every address that its user can reach. The header `Origin` names
//! the page. A page that makes its own name resolve to this machine is of the same origin, but its name
//! stands in the header `Host`. With TLS, the browser itself refuses such a page, because the certificate is
//! not made for its name. Browsers use HTTP/2 only with TLS, so gRPC is served under any name.
//!
//! Behind a proxy, the page of this port has the name and the scheme of the proxy. Both may stand in headers
//! that begin with `X-Forwarded-`. A foreign page cannot send these, because its browser asks this port first
//! whether it may.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Version;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, ORIGIN};
use hyper::http::request::Parts;
use kv_client::api::Credentials;
use subtle::ConstantTimeEq;

use crate::tls::clients::ClientCertificate;

/// Rules for requests.
#[derive(Clone)]
pub(crate) struct Guard {
    token: Option<String>,
    hosts: Vec<String>,
    scheme: &'static str,
    /// URL at which clients reach the port.
    url: Option<String>,
    /// True if a certificate lets clients in.
    has_certificates: bool,
    /// True if the common name in a certificate is a user.
    has_certificate_users: bool,
}

/// Reason why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// The host in the request is not a name of this port.
    Host(String),
    /// The request comes from a web page of another origin.
    Origin(String),
    /// The token is missing or wrong.
    Token,
    /// The name or the password in the request is wrong.
    Password,
    /// The store requires a user, and the request has none.
    User,
    /// The certificate of the client is missing or not trusted. The text says why.
    Certificate(&'static str),
}

/// Reason why a request may be served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The token of the port.
    Token,
    /// A certificate that is trusted, with the common name of its owner.
    Certificate(Option<Arc<str>>),
    /// Nothing, which is enough here.
    None,
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => {
                let port = if split(host).1.is_some() { "" } else { ":80" };
                write!(
                    f,
                    "`{host}` is not a name of this port: start the node with --http-advertise \
                     http://{host}{port} or with --http-token-file FILE, or use the IP address"
                )
            }
            Self::Origin(origin) => write!(
                f,
                "requests from the web page {origin} are not allowed; if this is the page of a proxy for this \
                 port, let the proxy send X-Forwarded-Host and X-Forwarded-Proto"
            ),
            Self::Token => f.write_str("the token is missing or wrong: send `Authorization: Bearer TOKEN`"),
            Self::Password => f.write_str("the name or the password is wrong"),
            Self::User => f.write_str(
                "this store needs a user: send a name and a password, as `curl -u NAME:PASSWORD` does, or \
                 `Authorization: Bearer TOKEN` with the token that POST /v3/auth/authenticate returns for them",
            ),
            Self::Certificate(problem) => write!(f, "the client certificate {problem}"),
        }
    }
}

impl Guard {
    /// Creates the rules. Without a token and TLS, only `hosts` and names that no public web page can have
    /// are allowed.
    pub(crate) fn new(token: Option<String>, hosts: Vec<String>, is_tls: bool) -> Self {
        Self {
            token,
            hosts,
            scheme: if is_tls { "https" } else { "http" },
            url: None,
            has_certificates: false,
            has_certificate_users: true,
        }
    }

    /// Allows requests of the page at `url`, where clients reach the port.
    pub(crate) fn with_url(self, url: Option<String>) -> Self {
        Self { url, ..self }
    }

    /// Lets clients in that have a trusted certificate, instead of all or beside those with the token.
    pub(crate) fn with_certificates(self, has_certificates: bool) -> Self {
        Self { has_certificates, ..self }
    }

    /// Sets whether the common name in a certificate is a user.
    pub(crate) fn with_certificate_users(self, has_certificate_users: bool) -> Self {
        Self { has_certificate_users, ..self }
    }

    /// Checks a request. Requests for `is_open` paths need neither token nor certificate.
    ///
    /// # Errors
    /// Fails if the request must not be served.
    pub(crate) fn check(&self, request: &Parts, is_open: bool) -> Result<Proof, Denial> {
        let header = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
        let host = given_host(request);
        if let Some(origin) = header(ORIGIN)
            && !self.is_own_page(origin, host.unwrap_or_default(), header)
        {
            return Err(Denial::Origin(origin.to_owned()));
        }
        if self.token.is_none() && !self.has_certificates {
            return match host {
                Some(host) if !is_grpc(request) && !self.is_own(host) => Err(Denial::Host(host.to_owned())),
                _ => Ok(Proof::None),
            };
        }
        let given = given_token(request);
        // As in a login, the token is the password of every name.
        let is_password = || given_credentials(request).is_some_and(|given| self.is_token(&given.password));
        match request.extensions.get() {
            _ if self.is_token(given) || is_password() => Ok(Proof::Token),
            Some(ClientCertificate::Trusted(name)) => {
                Ok(Proof::Certificate(name.clone().filter(|_| self.has_certificate_users)))
            }
            _ if is_open => Ok(Proof::None),
            // Clients of etcd that have sent a token log in again if they are told that it is wrong.
            Some(ClientCertificate::Refused(problem)) if given.is_empty() || !self.has_token() => {
                Err(Denial::Certificate(problem))
            }
            _ if self.has_token() => Err(Denial::Token),
            _ => Err(Denial::Certificate(CERTIFICATE_MISSING)),
        }
    }

    /// Returns whether a web page belongs to this port. `host` is the host in the request.
    fn is_own_page<'a>(
        &self,
        origin: &str,
        host: &'a str,
        header: impl Fn(HeaderName) -> Option<&'a str>,
    ) -> bool {
        // The browser compares for itself if it has a secure connection, and no page can set this header.
        if header(SEC_FETCH_SITE) == Some("same-origin") {
            return true;
        }
        let advertised = self.url.as_deref().and_then(|url| url.split_once("://"));
        if is_origin(origin, self.scheme, host)
            || advertised.is_some_and(|(scheme, host)| is_origin(origin, scheme, host))
        {
            return true;
        }
        // Each proxy adds its own value at the end.
        let forwarded = |name| header(name).and_then(|values| values.split(',').next()).map(str::trim);
        let scheme = forwarded(X_FORWARDED_PROTO).unwrap_or(self.scheme);
        let host = forwarded(X_FORWARDED_HOST).unwrap_or(host);
        // Without TLS, the page may have made its name resolve to the proxy.
        let is_genuine = scheme.eq_ignore_ascii_case("https") || self.token.is_some() || self.is_known(host);
        is_genuine && is_origin(origin, scheme, host)
    }

    /// Returns whether the port has a token.
    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Returns whether `given` is the token. The time that this takes does not depend on the matching part.
    pub(crate) fn is_token(&self, given: &str) -> bool {
        self.token.as_ref().is_some_and(|token| token.as_bytes().ct_eq(given.as_bytes()).into())
    }

    fn is_own(&self, host: &str) -> bool {
        self.scheme == "https" || self.is_known(host)
    }

    /// Returns whether no public web page can have this name, or it was configured.
    fn is_known(&self, host: &str) -> bool {
        let name = split(host).0.trim_end_matches('.').to_ascii_lowercase();
        let address = name.strip_circumfix('[', ']').unwrap_or(&name);
        // A public name has a dot.
        !name.contains('.')
            || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain))
            || address.parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|own| own == "*" || own.eq_ignore_ascii_case(&name))
    }
}

/// Returns whether a request has the form of gRPC.
fn is_grpc(request: &Parts) -> bool {
    let content = request.headers.get(CONTENT_TYPE);
    request.version == Version::HTTP_2
        && content.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

/// Returns the host and port to which a request was sent.
pub(crate) fn given_host(request: &Parts) -> Option<&str> {
    // HTTP/2 has the host in the address of the request.
    match request.uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => request.headers.get(HOST)?.to_str().ok(),
    }
}

/// Returns the token in a request, or an empty text. Tools for etcd send the token alone, and those that speak gRPC
/// in a header of its own. It has no space.
pub(crate) fn given_token(request: &Parts) -> &str {
    let header = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
    let given = header(AUTHORIZATION).or_else(|| header(TOKEN)).unwrap_or_default();
    match given.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim_start(),
        _ => given,
    }
}

/// Returns the name and the password in `Authorization: Basic` (RFC 7617), if the request has such a header.
pub(crate) fn given_credentials(request: &Parts) -> Option<Credentials> {
    let (scheme, encoded) = request.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    // A password may have colons.
    let (name, password) = text.split_once(':')?;
    Some(Credentials { name: name.to_owned(), password: password.to_owned() })
}

const CERTIFICATE_MISSING: &str = "is missing: this port needs one of an authority that it trusts (--http-client-ca). `kv-server init --client NAME` \
     issues one. For a browser, import the file of `openssl pkcs12 -export -in client.crt -inkey client.key -out client.p12`";

/// Header in which clients of etcd's gRPC API send the token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// Ends of names that the public DNS does not have: those of private networks, of this machine, and of
/// services in Kubernetes.
const PRIVATE_DOMAINS: [&str; 4] = [".internal", ".local", ".localhost", ".svc"];

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Returns whether `origin`, as a browser sends it, is that of the pages at a host.
fn is_origin(origin: &str, scheme: &str, host: &str) -> bool {
    // Browsers leave out the port that the scheme implies.
    let port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
    let host = host.trim_suffix(port);
    let found = origin.split_once("://");
    found.is_some_and(|found| found.0.eq_ignore_ascii_case(scheme) && found.1.eq_ignore_ascii_case(host))
}

/// Returns the name in the header `Host`, and the port if it has one.
fn split(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        // The last colon of an IPv6 address without a port is not followed by its end.
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => (name, Some(port)),
        _ => (host, None),
    }
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    fn check(guard: &Guard, headers: &[(&str, &str)], is_open: bool) -> Result<(), Denial> {
        let request = headers
            .iter()
            .fold(Request::builder().uri("/kv/a"), |request, (name, value)| request.header(*name, *value));
        guard.check(&request.body(()).unwrap().into_parts().0, is_open).map(drop)
    }

    #[test]
    fn without_a_token_only_own_names_are_allowed() {
        let guard = Guard::new(None, vec!["kv.example.org".to_owned()], false);
        for host in [
            "127.0.0.1:2379",
            "[::1]:2379",
            "[::1]",
            "10.1.2.3",
            "localhost:2379",
            "node1",
            "KV.example.org:80",
            "kv.default.svc:2379",
            "kv-0.kv.default.svc.Cluster.local.",
        ] {
            assert_eq!(check(&guard, &[("host", host)], false), Ok(()), "{host}");
        }
        for host in
            ["evil.example", "evil.example:2379", "127.0.0.1.evil.example", "example.org", "svc.example"]
        {
            assert_eq!(check(&guard, &[("host", host)], true), Err(Denial::Host(host.to_owned())), "{host}");
            let with_tls = Guard::new(None, Vec::new(), true);
            assert_eq!(check(&with_tls, &[("host", host)], false), Ok(()), "{host}");
        }
        let denial = Denial::Host("kv.example:2379".to_owned()).to_string();
        assert!(denial.contains("--http-advertise http://kv.example:2379 or"), "{denial}");
        assert_eq!(check(&guard, &[], false), Ok(()), "old clients send no host");
    }

    #[test]
    fn the_token_is_the_password_of_every_name() {
        let guard = Guard::new(Some("se:cret".to_owned()), Vec::new(), false);
        let check = |header: &str| check(&guard, &[("authorization", header)], false);
        for given in ["root:se:cret", ":se:cret"] {
            assert_eq!(check(&format!("basic {}", STANDARD.encode(given))), Ok(()), "{given}");
        }
        for given in [&b"se:cret"[..], b"root:se", b"root:", b"", b"\xff:se:cret"] {
            assert_eq!(check(&format!("Basic {}", STANDARD.encode(given))), Err(Denial::Token), "{given:?}");
        }
        assert_eq!(check("Basic root:se:cret"), Err(Denial::Token));
    }

    #[test]
    fn requests_of_foreign_pages_are_refused() {
        let own = ("host", "127.0.0.1:2379");
        for token in [None, Some("secret".to_owned())] {
            let guard = Guard::new(token, Vec::new(), false);
            for origin in ["https://evil.example", "null", "http://127.0.0.1:80", "https://127.0.0.1:2379"] {
                let headers = [own, ("origin", origin), ("authorization", "Bearer secret")];
                assert_eq!(
                    check(&guard, &headers, false),
                    Err(Denial::Origin(origin.to_owned())),
                    "{origin}"
                );
            }
            let headers = [own, ("origin", "http://127.0.0.1:2379"), ("authorization", "secret")];
            assert_eq!(check(&guard, &headers, false), Ok(()));
        }
    }

    #[test]
    fn the_own_page_is_known_behind_a_proxy() {
        let url = Some("https://kv.example.org:443".to_owned());
        let advertised = Guard::new(None, vec!["kv.example.org".to_owned()], false).with_url(url);
        let (plain, with_token) =
            (Guard::new(None, Vec::new(), false), Guard::new(Some("s".to_owned()), Vec::new(), false));
        let upstream = ("host", "127.0.0.1:2379");
        let (https, evil) = (("x-forwarded-proto", "https, http"), ("x-forwarded-host", "evil.example"));
        let kv = ("x-forwarded-host", "kv.example.org:443, inner");
        let origin = |origin| ("origin", origin);
        let (own, foreign) = (origin("https://kv.example.org"), origin("https://evil.example"));
        for (guard, headers, is_allowed) in [
            (&advertised, &[upstream, own][..], true),
            (&advertised, &[upstream, foreign], false),
            (&plain, &[upstream, own], false),
            (&plain, &[upstream, own, https, kv], true),
            (&plain, &[upstream, own, kv], false),
            (&plain, &[upstream, foreign, https, kv], false),
            (&plain, &[("host", "node1"), origin("https://node1"), https], true),
            (&plain, &[upstream, own, ("sec-fetch-site", "same-origin")], true),
            (&plain, &[upstream, foreign, ("sec-fetch-site", "cross-site")], false),
            // This page has made its name resolve to a proxy without TLS.
            (&plain, &[upstream, origin("http://evil.example"), evil], false),
            (&with_token, &[upstream, origin("http://evil.example"), evil, ("authorization", "s")], true),
        ] {
            let checked = check(guard, headers, false);
            assert_eq!(checked.is_ok(), is_allowed, "{headers:?}: {checked:?}");
        }
    }

    #[test]
    fn with_a_token_only_the_token_counts() {
        let guard = Guard::new(Some("secret".to_owned()), Vec::new(), false);
        let host = ("host", "kv.example.org");
        for authorization in ["secret", "Bearer secret", "bearer secret", "BEARER  secret"] {
            assert_eq!(check(&guard, &[host, ("authorization", authorization)], false), Ok(()));
        }
        for authorization in ["", "secre", "secret2", "Basic secret", "Bearer"] {
            let headers = [host, ("authorization", authorization)];
            assert_eq!(check(&guard, &headers, false), Err(Denial::Token), "{authorization}");
        }
        assert_eq!(check(&guard, &[host], false), Err(Denial::Token));
        assert_eq!(check(&guard, &[host], true), Ok(()), "open paths need no token");
    }
}
