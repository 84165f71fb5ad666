//! Clients that compete for one key, and the check of their calls with porcupine.
//!
//! Each window of the history has a new key, so it is checked alone, and a late write cannot disturb the next one.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::process::run;
use holdfast_tests::wait::until;
use serde_json::json;
use tonic::Status;

use crate::activities::update;
use crate::load::{Activity, lock};

/// The current window. A client shares it only during a call.
#[derive(Clone)]
pub struct Registers(Arc<Mutex<Arc<Window>>>);

struct Window {
    number: u32,
    began: Instant,
    calls: Mutex<Vec<Call>>,
}

/// A read, a write, or both in one step. Each write has its own value, and a key that does not exist has an empty one.
struct Call {
    sent_ns: u128,
    /// `None`: no response has arrived, so it may take effect at any later time, or never.
    returned_ns: Option<u128>,
    saw: Option<String>,
    set: Option<String>,
}

impl Registers {
    pub fn new() -> Registers {
        Registers(Arc::new(Mutex::new(Window::new(0))))
    }

    pub fn client(&self) -> RegisterClient {
        RegisterClient { registers: self.clone(), window_number: 0, seen: Default::default() }
    }

    /// Begins the next window, and checks the one that has ended. Returns the number of its calls.
    pub async fn check_window(&self, directory: &Path) -> usize {
        let window = lock(&self.0).clone();
        *lock(&self.0) = Window::new(window.number + 1);
        until("the calls of a window end", async || Arc::strong_count(&window) == 1).await;
        let calls = lock(&window.calls);
        // Each call without a response doubles the orders to try. If no client saw its value, no order needs it.
        let was_seen = |call: &Call| call.set.is_some() && calls.iter().any(|other| other.saw == call.set);
        let needed = calls.iter().filter(|call| call.returned_ns.is_some() || was_seen(call));
        let line = |call: &Call| {
            json!({ "call": call.sent_ns, "return": call.returned_ns, "saw": call.saw, "set": call.set })
                .to_string()
        };
        let lines: Vec<String> = needed.map(line).collect();
        let path = directory.join("window.jsonl");
        fs::write(&path, lines.join("\n")).expect("the directory is writable");
        let verdict = run(Command::new(directory.join("porcupine")).arg("-register").arg(&path));
        assert_eq!(verdict.trim(), "Ok", "porcupine does not accept {}", path.display());
        lines.len()
    }
}

impl Window {
    fn new(number: u32) -> Arc<Window> {
        Arc::new(Window { number, began: Instant::now(), calls: Mutex::default() })
    }

    /// Records a call with the effect that it may have, and returns its index.
    fn begin(&self, saw: Option<String>, set: Option<String>) -> usize {
        let mut calls = lock(&self.calls);
        calls.push(Call { sent_ns: self.began.elapsed().as_nanos(), returned_ns: None, saw, set });
        calls.len() - 1
    }

    /// `value`: that of the key afterwards. If it is not the call's own, the call has only read.
    fn end(&self, index: usize, value: &str) {
        let call = &mut lock(&self.calls)[index];
        call.returned_ns = Some(self.began.elapsed().as_nanos());
        if call.set.as_deref() != Some(value) {
            call.saw = Some(value.to_owned());
            call.set = None;
        }
    }
}

pub struct RegisterClient {
    registers: Registers,
    window_number: u32,
    /// The last value that it has seen in this window, and its revision.
    seen: (String, i64),
}

impl Activity for RegisterClient {
    const NAME: &str = "registers";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        let window = lock(&self.registers.0).clone();
        if window.number != self.window_number {
            self.window_number = window.number;
            self.seen = Default::default();
            // Other clients may still be in the previous window.
            let checked = pb::DeleteRangeRequest {
                key: "/registers/".into(),
                range_end: key(window.number - 1),
                prev_kv: false,
            };
            client.kv.delete_range(checked).await?;
        }
        let key = key(window.number);
        let own = format!("{:x}", rand::random::<u64>());
        let index;
        let (value, revision) = match rand::random::<u32>() % 4 {
            0 => {
                index = window.begin(None, Some(own.clone()));
                (own.clone().into(), client.put(key, own).await?)
            }
            1 => {
                index = window.begin(Some(self.seen.0.clone()), Some(own.clone()));
                let now = update(client, key, self.seen.1, own.into()).await?;
                (now.value.clone(), now.mod_revision)
            }
            _ => {
                index = window.begin(None, None);
                client.get(key, 0).await?.unwrap_or_default()
            }
        };
        self.seen = (String::from_utf8_lossy(&value).into_owned(), revision);
        window.end(index, &self.seen.0);
        Ok(())
    }
}

fn key(window_number: u32) -> Bytes {
    format!("/registers/{window_number:010}").into()
}
