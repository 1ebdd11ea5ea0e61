//! Callers of each protocol.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use futures_util::future::try_join_all;
use http::Method;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kv_bench::connection::Connection;
use kv_bench::message::{Done, PutRequest, RangeRequest, RangeResponse};
use kv_client::{Client, Outcome};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval};

/// Value of all keys.
pub const VALUE: &[u8] = &[b'v'; 256];
/// Number of requests in a measurement with many callers. Their puts fill several saves of the state.
const REQUEST_COUNT: u32 = 6_400;
/// Maximum number of puts of one caller.
const PUT_COUNT_MAX: u32 = 300;
/// The same for gets. They are cheaper, so it takes more of them to outweigh a regular task that runs once more or less.
const GET_COUNT_MAX: u32 = 4_000;
/// Number of requests of each caller before a measurement.
const WARM_UP_COUNT: u32 = 8;
/// Interval of [`Timing::Even`]. It is above the pause of a spare follower, which is 27 ms with the timers of these nodes.
const EVEN_INTERVAL: Duration = Duration::from_millis(35);

/// Addresses of one node.
#[derive(Clone)]
pub struct Addresses {
    pub udp: String,
    pub http: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Door {
    /// etcd's API, on one connection.
    Grpc,
    /// Plain HTTP/1.1, with a connection for each caller.
    Plain,
    /// The store's own protocol, with one client.
    Udp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Request {
    Get,
    Put,
}

/// Time at which a wave begins.
#[derive(Clone, Copy)]
pub enum Timing {
    /// Each wave follows the last one at once.
    Free,
    /// Waves begin no sooner than at a fixed interval. At a higher rate, a follower that the quorum does not need would get
    /// several puts in one message, and their number would depend on the machine.
    Even,
}

/// Returns the number of waves in a measurement.
pub fn wave_count(request: Request, caller_count: u32) -> u32 {
    let wave_count_max = match request {
        Request::Get => GET_COUNT_MAX,
        Request::Put => PUT_COUNT_MAX,
    };
    (REQUEST_COUNT / caller_count).min(wave_count_max)
}

/// Callers that send their requests in waves: all at once, when all have their last answers.
pub struct Callers {
    request: Request,
    callers: Vec<Caller>,
}

impl Callers {
    /// Connects the callers, creates their keys, and sends the first requests.
    pub async fn warm_up(door: Door, request: Request, count: u32, node: &Addresses) -> Result<Self> {
        let mut callers: Vec<Caller> = Vec::new();
        for number in 0..count {
            let link = match callers.first().map(|first| &first.link) {
                Some(Link::Grpc(shared)) => Link::Grpc(shared.clone()),
                Some(Link::Udp(shared)) => Link::Udp(shared.clone()),
                Some(Link::Plain(_)) | None => Link::open(door, node).await?,
            };
            callers.push(Caller { key: format!("cost/{number}"), link });
        }
        let mut callers = Self { request, callers };
        callers.send_wave(Request::Put).await?;
        for _ in 0..WARM_UP_COUNT {
            callers.send_wave(request).await?;
        }
        Ok(callers)
    }

    async fn send_wave(&mut self, request: Request) -> Result<()> {
        match request {
            Request::Get => try_join_all(self.callers.iter_mut().map(Caller::get)).await?,
            Request::Put => try_join_all(self.callers.iter_mut().map(Caller::put)).await?,
        };
        Ok(())
    }
}

/// Sends the requests of a measurement, one wave to each cluster in turn. Returns their number for one cluster.
pub async fn run(clusters: &mut [Callers], timing: Timing) -> Result<f64> {
    let request = clusters[0].request;
    let caller_count = u32::try_from(clusters[0].callers.len())?;
    let wave_count = wave_count(request, caller_count);
    let mut ticks = interval(EVEN_INTERVAL / u32::try_from(clusters.len())?);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for _ in 0..wave_count {
        for callers in &mut *clusters {
            if matches!(timing, Timing::Even) {
                ticks.tick().await;
            }
            callers.send_wave(request).await?;
        }
    }
    Ok(f64::from(wave_count * caller_count))
}

struct Caller {
    key: String,
    link: Link,
}

enum Link {
    Grpc(Connection),
    Plain(SendRequest<Full<Bytes>>),
    Udp(Client),
}

impl Link {
    async fn open(door: Door, node: &Addresses) -> Result<Self> {
        Ok(match door {
            Door::Grpc => Self::Grpc(Connection::open(&node.http).await?),
            Door::Plain => {
                let stream = TcpStream::connect(&node.http).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
                tokio::spawn(connection);
                Self::Plain(sender)
            }
            Door::Udp => Self::Udp(Client::connect([node.udp.as_str()]).await?),
        })
    }
}

impl Caller {
    async fn get(&mut self) -> Result<()> {
        let key = self.key.clone();
        let value = match &mut self.link {
            Link::Grpc(connection) => {
                let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
                let mut answer: RangeResponse = connection.ask("/etcdserverpb.KV/Range", &request).await?;
                answer.kvs.pop().map(|found| found.value)
            }
            Link::Plain(sender) => Some(ask_plain(sender, Method::GET, &key, Bytes::new()).await?),
            Link::Udp(client) => client.get(key).await?.value.map(|found| found.value),
        };
        ensure!(value.as_deref() == Some(VALUE), "a get returned another value");
        Ok(())
    }

    async fn put(&mut self) -> Result<()> {
        let (key, value) = (self.key.clone(), Bytes::from_static(VALUE));
        match &mut self.link {
            Link::Grpc(connection) => {
                let request = PutRequest { key: key.into(), value, prev_kv: false };
                connection.ask::<Done>("/etcdserverpb.KV/Put", &request).await?;
            }
            Link::Plain(sender) => drop(ask_plain(sender, Method::PUT, &key, value).await?),
            Link::Udp(client) => {
                let outcome = client.put(key, value).await;
                ensure!(matches!(outcome, Outcome::Committed { .. }), "a put ended as {outcome:?}");
            }
        }
        Ok(())
    }
}

async fn ask_plain(
    sender: &mut SendRequest<Full<Bytes>>,
    method: Method,
    key: &str,
    body: Bytes,
) -> Result<Bytes> {
    let request =
        http::Request::builder().method(method).uri(format!("/kv/{key}")).header("host", "127.0.0.1");
    sender.ready().await?;
    let answer = sender.send_request(request.body(Full::new(body))?).await?;
    ensure!(answer.status().is_success(), "the node answered {}", answer.status());
    Ok(answer.into_body().collect().await?.to_bytes())
}
