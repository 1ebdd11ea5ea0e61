//! Page for a browser at `/`: one document with its style and its program, and without data.
//!
//! It gets everything else from the other requests of this port, as any program does. Its policy allows
//! nothing but that, so that a key or a value could not run in it even if it were shown wrongly.

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY};
use rpc_core::runtime::Runtime;

use crate::request::reply::{self, HttpReply, Type};

const DOCUMENT: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
/// The parts of the program, each of which uses only earlier ones when it is loaded.
const PROGRAM: &str = concat!(
    include_str!("page/dom.js"),
    include_str!("page/bytes.js"),
    include_str!("page/requests.js"),
    include_str!("page/account.js"),
    include_str!("page/chart.js"),
    include_str!("page/links.js"),
    include_str!("page/cluster.js"),
    include_str!("page/value.js"),
    include_str!("page/difference.js"),
    include_str!("page/editor.js"),
    include_str!("page/keys.js"),
    include_str!("page/leases.js"),
    include_str!("page/flows.js"),
    include_str!("page/load.js"),
    include_str!("page/main.js"),
);

/// Returns the page.
pub(crate) fn serve(runtime: &Runtime) -> HttpReply {
    // Only the style and the program with the number of this answer are used.
    let nonce = format!("{:032x}", runtime.random_u128());
    let page = DOCUMENT.replace("{nonce}", &nonce).replace("{style}", STYLE).replace("{program}", PROGRAM);
    let policy = format!(
        "default-src 'none'; connect-src 'self'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let mut reply = reply::whole(StatusCode::OK, Type::Page, page);
    let headers = reply.headers_mut();
    // Hexadecimal digits are valid in a header.
    headers.extend(HeaderValue::try_from(policy).ok().map(|policy| (CONTENT_SECURITY_POLICY, policy)));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    reply
}
