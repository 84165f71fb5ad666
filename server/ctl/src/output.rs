//! Prints responses in the format of `--write-out`.
//!
//! Source: etcd 3.7.4 etcdctl/ctlv3/command/printer*.go.

mod auth;
mod cluster;
mod endpoint;
mod journal;
pub(crate) mod json_bytes;
mod kv;
mod lease;
mod live;
mod maintenance;
mod overview;
mod past;
mod stamps;
pub mod table;
#[cfg(test)]
mod tests;
mod top;
mod watch;
mod why;

use std::io::{IsTerminal as _, Write as _};

use holdfast_api::go::quote;
use holdfast_api::go::system::error_text;
use holdfast_api::proto::etcdserverpb as pb;

pub use self::auth::{HeaderOnly, PermissionRevoked, RoleGot, UserGot};
pub use self::cluster::{MemberChange, MemberChanged};
pub use self::endpoint::{Health, Located};
pub use self::journal::{Journals, MemberJournal};
pub use self::lease::{Renewed, RevokedLease};
pub use self::maintenance::{Downgraded, LeaderMoved};
pub use self::past::{Changed, RevisionDifference};
pub(crate) use self::stamps::{BlamePage, StampedHistory};
use self::table::Table;
pub use self::watch::kind_name as event_kind;
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::go::json::{self, Object};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Fields,
    Json,
    Protobuf,
    Simple,
    Table,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Format::Fields => "fields",
            Format::Json => "json",
            Format::Protobuf => "protobuf",
            Format::Simple => "simple",
            Format::Table => "table",
        }
    }
}

/// The output format with its options.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    pub format: Format,
    style: Style,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    /// `--hex`.
    pub hex: bool,
    /// `--print-value-only`.
    pub value_only: bool,
    /// Whether the output goes to a terminal, which would interpret the control characters in a name. Programs that
    /// read the output receive names unchanged, as from etcdctl.
    pub is_terminal: bool,
}

/// Why a response cannot be printed.
#[derive(Debug, PartialEq, Eq)]
pub enum Unsupported {
    Format,
    /// The response has no protobuf message. Contains the name of etcdctl's type.
    Message(&'static str),
}

/// Collects the output of a response.
#[derive(Debug, Default)]
pub struct Lines {
    pub style: Style,
    out: Vec<u8>,
    errors: Vec<u8>,
}

impl Lines {
    pub fn new(style: Style) -> Lines {
        Lines { style, ..Lines::default() }
    }

    pub fn line(&mut self, text: impl AsRef<[u8]>) {
        self.raw(text);
        self.out.push(b'\n');
    }

    /// Adds text without a line end.
    pub fn raw(&mut self, text: impl AsRef<[u8]>) {
        self.out.extend_from_slice(text.as_ref());
    }

    /// Adds text without a line end. It contains names or keys that others have chosen, and is escaped in a terminal.
    pub fn names(&mut self, text: impl AsRef<[u8]>) {
        if self.style.is_terminal {
            self.raw(quote::printable(text.as_ref()));
        } else {
            self.raw(text);
        }
    }

    /// Like `names`, with a line end.
    pub fn line_of_names(&mut self, text: impl AsRef<[u8]>) {
        self.names(text);
        self.out.push(b'\n');
    }

    /// Adds a line `"Name" : value`.
    pub fn field(&mut self, name: &str, value: impl std::fmt::Display) {
        self.line(format!("\"{name}\" : {value}"));
    }

    /// Adds a line `"Name" : "value"`.
    pub fn quoted(&mut self, name: &str, value: &[u8]) {
        self.field(name, quote::quoted(value));
    }

    /// Adds a line for standard error.
    pub fn error_line(&mut self, text: &str) {
        self.errors.extend_from_slice(text.as_bytes());
        self.errors.push(b'\n');
    }

    #[cfg(test)]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.out).into_owned()
    }
}

/// A response that can be printed.
pub trait Printable {
    fn simple(&self, out: &mut Lines);

    fn fields(&self, _out: &mut Lines) -> Result<(), Unsupported> {
        Err(Unsupported::Format)
    }

    fn json(&self, style: Style) -> Result<String, Unsupported>;

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Err(Unsupported::Format)
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Err(Unsupported::Format)
    }
}

impl Printer {
    pub fn new(format: &str, hex: bool) -> Option<Printer> {
        let all = [Format::Fields, Format::Json, Format::Protobuf, Format::Simple, Format::Table];
        let format = all.into_iter().find(|known| known.name() == format)?;
        let is_terminal = std::io::stdout().is_terminal();
        Some(Printer { format, style: Style { hex, value_only: false, is_terminal } })
    }

    /// Returns this printer, but without the keys of key-value pairs.
    #[must_use]
    pub fn value_only(self) -> Printer {
        Printer { style: Style { value_only: true, ..self.style }, ..self }
    }

    /// Prints one line with names, in any format.
    pub fn print_names(&self, text: &str) -> CommandResult {
        let mut out = Lines::new(self.style);
        out.line_of_names(text);
        print(&out.out)
    }

    fn lines(&self, response: &impl Printable) -> Result<Lines, Unsupported> {
        let mut out = Lines::new(self.style);
        let is_terminal = self.style.is_terminal;
        match self.format {
            Format::Simple => response.simple(&mut out),
            Format::Fields => response.fields(&mut out)?,
            Format::Json if is_terminal => out.line(json::printable(&response.json(self.style)?)),
            Format::Json => out.line(response.json(self.style)?),
            Format::Protobuf => out.raw(response.protobuf()?),
            Format::Table if is_terminal => out.raw(response.table()?.printable().to_string()),
            Format::Table => out.raw(response.table()?.to_string()),
        }
        Ok(out)
    }

    /// Errors: the response does not support the format.
    pub fn print(&self, response: &impl Printable) -> CommandResult {
        let out = self.lines(response).map_err(|unsupported| match unsupported {
            Unsupported::Format => {
                let text = format!("{} not supported as output format", self.format.name());
                Exit::new(ExitKind::BadFeature, text)
            }
            Unsupported::Message(name) => {
                Exit::new(ExitKind::BadFeature, format!("marshal unsupported for type {name}"))
            }
        })?;
        print(&out.out)?;
        if !out.errors.is_empty() {
            print_error_line(String::from_utf8_lossy(&out.errors).trim_end());
        }
        Ok(())
    }
}

/// Writes to standard output and flushes it. If the reader has closed the pipe, the program ends silently, with the
/// exit code that a shell reports for SIGPIPE.
///
/// Errors: the output cannot be written, for instance because the disk is full.
pub fn print(bytes: &[u8]) -> CommandResult {
    const PIPE_BROKEN: u8 = 128 + 13;
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        std::io::ErrorKind::BrokenPipe => Exit::silent(PIPE_BROKEN),
        _ => Exit::error(format!("write standard output: {}", error_text(&error))),
    })
}

pub fn print_line(text: &str) -> CommandResult {
    print(format!("{text}\n").as_bytes())
}

/// Prints a line to standard error.
pub fn print_error_line(text: &str) {
    // If standard error is closed, the line is lost.
    writeln!(std::io::stderr(), "{text}").ok();
}

/// The fields of a header in JSON.
fn header_json(header: &pb::ResponseHeader) -> Object {
    Object::new()
        .number("cluster_id", header.cluster_id)
        .number("member_id", header.member_id)
        .number("revision", header.revision)
        .number("raft_term", header.raft_term)
}

/// A JSON object that begins with the header, if there is one.
fn headed(header: Option<&pb::ResponseHeader>) -> Object {
    Object::new().object("header", header.map(header_json))
}

fn header_fields(out: &mut Lines, header: Option<&pb::ResponseHeader>) {
    let header = header.copied().unwrap_or_default();
    id_field(out, "ClusterID", header.cluster_id);
    id_field(out, "MemberID", header.member_id);
    // Only responses about keys have a revision.
    if header.revision > 0 {
        out.field("Revision", header.revision);
    }
    out.field("RaftTerm", header.raft_term);
}

/// Adds the id of a member or cluster.
fn id_field(out: &mut Lines, name: &str, id: u64) {
    if out.style.hex {
        out.field(name, format!("{id:x}"));
    } else {
        out.field(name, id);
    }
}

fn lease_field(out: &mut Lines, name: &str, id: i64) {
    if out.style.hex {
        out.field(name, hex16(id));
    } else {
        out.field(name, id);
    }
}

/// Formats a number like Go's `%016x`: 16 characters, including the sign.
pub fn hex16(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}
