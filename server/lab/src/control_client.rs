//! Sends requests to the control port of a lab that runs in another process.

use std::io;

use bytes::Bytes;
use holdfast_api::go::system::error_text;
use holdfast_api::http_client;
use holdfast_member::config::Url;
use http::{Request, header};
use serde_json::{Value, json};
use tokio::net::TcpStream;

/// Limit of the length of a response's body.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{url:?} is not the URL of a lab: {why}")]
    InvalidUrl { url: String, why: String },
    #[error(
        "no lab responds at {url}: {}; `holdfast lab start` prints the current value of HOLDFAST_LAB",
        error_text(error)
    )]
    Unreachable { url: String, error: io::Error },
    #[error("the program at {0} is not a lab of holdfast")]
    NotALab(String),
    /// The response of the lab.
    #[error("{0}")]
    Refused(String),
}

/// Sends the words of an action. Returns what has happened.
pub async fn act(url: &str, words: &str) -> Result<String, ControlError> {
    text(&post(url, "/do", &json!({ "do": words })).await?["done"], url)
}

/// Requests another cluster. Returns its client URLs, separated by commas, and the URL of its own control port.
pub async fn request_new(url: &str, member_count: usize) -> Result<(String, String), ControlError> {
    let fields = post(url, "/new", &json!({ "members": member_count })).await?;
    Ok((text(&fields["endpoints"], url)?, text(&fields["lab"], url)?))
}

fn text(field: &Value, url: &str) -> Result<String, ControlError> {
    field.as_str().map(str::to_owned).ok_or_else(|| ControlError::NotALab(url.to_owned()))
}

async fn post(url: &str, path: &str, body: &Value) -> Result<Value, ControlError> {
    let invalid = |why| ControlError::InvalidUrl { url: url.to_owned(), why };
    let not_a_lab = || ControlError::NotALab(url.to_owned());
    let Url { host, port, .. } = Url::parse(url).map_err(|error| invalid(error.to_string()))?;
    let request = Request::post(path).header(header::HOST, format!("{host}:{port}"));
    let request = request.body(Bytes::from(body.to_string())).map_err(|error| invalid(error.to_string()))?;
    let stream = TcpStream::connect((host, port)).await;
    let stream = stream.map_err(|error| ControlError::Unreachable { url: url.to_owned(), error })?;
    let response = http_client::send(stream, request, RESPONSE_BYTES_MAX).await.map_err(|_| not_a_lab())?;
    let fields: Value = serde_json::from_slice(response.body()).map_err(|_| not_a_lab())?;
    match &fields["error"] {
        Value::String(error) => Err(ControlError::Refused(error.clone())),
        _ => Ok(fields),
    }
}
