//! Helpers of the tests in `http`.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::process::{Client, address};

/// As [`connect`], with further lines in the head.
pub(crate) async fn connect_with(
    client: &Client,
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    size: usize,
) -> TcpStream {
    let mut stream =
        client.eventually("an open HTTP port", async || TcpStream::connect(address(port)).await.ok()).await;
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n{headers}content-length: {size}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Sends a request to an HTTP port. Returns the status and the rest of the answer.
pub(crate) async fn request(
    client: &Client,
    port: u16,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    request_with(client, port, method, path, "", body).await
}

/// As [`request`], with further lines in the head.
pub(crate) async fn request_with(
    client: &Client,
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, String) {
    let mut stream = connect_with(client, port, method, path, headers, body.len()).await;
    stream.write_all(body.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (status, rest) = answer.strip_prefix("HTTP/1.1 ").unwrap().split_at(3);
    (status.parse().unwrap(), rest.to_owned())
}
