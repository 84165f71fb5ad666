//! Passes the faults that the user chooses to the control port of a lab, which refuses web pages.

use bytes::Bytes;
use holdfast_api::http_client;
use http::request::Builder;
use http::{Request, header};
use serde_json::Value;
use tokio::net::TcpStream;

use super::failure::ConsoleFailure;
use super::{Answer, Console};
use crate::exit::Exit;

/// The first words of the faults. Other actions, such as `load`, change the data.
const FAULTS: [&str; 10] =
    ["close", "drop", "fill", "heal", "isolate", "kill", "move", "pause", "restart", "slow"];

const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub async fn state(console: &Console) -> Answer {
    send(console, Request::get("/"), Bytes::new()).await
}

pub async fn inject(console: &Console, words: String) -> Answer {
    if !words.split(' ').next().is_some_and(|word| FAULTS.contains(&word)) {
        return Err(ConsoleFailure::new(format!("{words:?} is not a fault")));
    }
    send(console, Request::post("/do"), words.into()).await
}

async fn send(console: &Console, request: Builder, body: Bytes) -> Answer {
    let url = console.lab.as_ref().ok_or_else(|| Exit::error("this console does not belong to a lab"))?;
    let address = url.trim_start_matches("http://");
    let request = request.header(header::HOST, address).body(body).map_err(Exit::error)?;
    let stream = TcpStream::connect(address).await.map_err(Exit::error)?;
    let response = http_client::send(stream, request, RESPONSE_BYTES_MAX).await.map_err(Exit::error)?;
    let fields: Value = serde_json::from_slice(response.body()).map_err(Exit::error)?;
    match fields["error"].as_str() {
        Some(error) => Err(ConsoleFailure::new(error)),
        None => Ok(fields),
    }
}
