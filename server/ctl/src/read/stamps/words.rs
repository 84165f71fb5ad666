//! Times and authors as text and as JSON, for all commands and the console.
//!
//! Users choose their names, so a name is quoted like a key. It can then neither control a terminal nor look like
//! another part of the text.

use holdfast_api::clock::time_text;
use holdfast_api::go::quote::quoted;
use holdfast_api::proto::holdfast::v1::author::Cause;
use holdfast_api::proto::holdfast::v1::stamp::Lack;
use holdfast_api::proto::holdfast::v1::{Author, Stamp};
use holdfast_incident::words::lease;

use crate::go::json::{Object, string};
use crate::screen::plain;

pub const NEEDS_ROOT: &str = "Only a user with the role root can see authors.";

pub const UNSUPPORTED: &str = "this server does not record the times and authors of changes: it is an etcd or \
                               a gRPC proxy";

/// The time and the author, or why they are missing.
pub fn stamp(stamp: &Stamp) -> String {
    match &stamp.author {
        Some(known) => format!("{}, {}", time(stamp), author(known)),
        None => time(stamp),
    }
}

/// The time in RFC 3339, or why it is missing.
pub fn time(stamp: &Stamp) -> String {
    lack(stamp).map_or_else(|| time_text(stamp.unix_ms), str::to_owned)
}

/// Why a stamp has no time. `None`: it has one.
pub fn lack(stamp: &Stamp) -> Option<&'static str> {
    match stamp.lack() {
        Lack::None if stamp.unix_ms != 0 => None,
        Lack::None | Lack::NotRecorded => Some("not recorded"),
        Lack::Compacted => Some("compacted"),
        Lack::WrongClock => Some("wrong clock"),
    }
}

/// An author in words that can follow "by".
pub fn author(author: &Author) -> String {
    let id = lease(author.lease);
    match (author.cause(), client(author)) {
        (Cause::Request, Some(client)) => client,
        (Cause::Request, None) => "an anonymous client".to_owned(),
        (Cause::Revocation, Some(client)) => format!("{client}, revoking lease {id}"),
        (Cause::Revocation, None) => format!("an anonymous client, revoking lease {id}"),
        (Cause::Expiry, Some(holder)) => format!("the expiry of lease {id}, held by {holder}"),
        (Cause::Expiry, None) => format!("the expiry of lease {id}"),
    }
}

/// `None`: neither a user nor an address is recorded.
fn client(Author { user, address, .. }: &Author) -> Option<String> {
    let name = quoted(user.as_bytes());
    let address = plain(address.as_bytes());
    match (user.is_empty(), address.is_empty()) {
        (true, true) => None,
        (true, false) => Some(format!("a client at {address}")),
        (false, true) => Some(format!("user {name}")),
        (false, false) => Some(format!("user {name} at {address}")),
    }
}

/// Adds the fields `time` and `author`. If the time is null, `time_unknown` contains the reason.
pub fn with_stamp(object: Object, stamp: &Stamp) -> Object {
    let object = match lack(stamp) {
        None => object.text("time", &time_text(stamp.unix_ms)),
        Some(reason) => object.raw("time", "null").text("time_unknown", reason),
    };
    match &stamp.author {
        Some(author) => object.raw("author", author_json(author)),
        None => object.raw("author", "null"),
    }
}

fn author_json(author: &Author) -> Object {
    let or_null = |text: &str| if text.is_empty() { "null".to_owned() } else { string(text) };
    let (cause, id) = match author.cause() {
        Cause::Request => ("request", String::new()),
        Cause::Revocation => ("revocation", lease(author.lease)),
        Cause::Expiry => ("expiry", lease(author.lease)),
    };
    Object::new()
        .text("cause", cause)
        .raw("user", or_null(&author.user))
        .raw("address", or_null(&author.address))
        .raw("lease", or_null(&id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by(cause: Cause, user: &str, address: &str) -> Author {
        Author { cause: cause.into(), user: user.to_owned(), address: address.to_owned(), lease: 0x1f }
    }

    #[test]
    fn each_author_has_its_words() {
        for (known, text) in [
            (by(Cause::Request, "ann", "10.0.0.1:5"), r#"user "ann" at 10.0.0.1:5"#),
            (by(Cause::Request, "", "unix socket"), "a client at unix socket"),
            (by(Cause::Request, "", ""), "an anonymous client"),
            (by(Cause::Revocation, "ann", ""), r#"user "ann", revoking lease 000000000000001f"#),
            (by(Cause::Expiry, "ann", ""), r#"the expiry of lease 000000000000001f, held by user "ann""#),
            (by(Cause::Expiry, "", ""), "the expiry of lease 000000000000001f"),
            (by(Cause::Request, "\x1b[2J\"\n", "\u{9b}"), r#"user "\x1b[2J\"\n" at \u009b"#),
        ] {
            assert_eq!(author(&known), text);
        }
    }

    #[test]
    fn missing_time_has_its_reason() {
        let lacking = |lack: Lack, author| Stamp { unix_ms: 0, lack: lack.into(), author };
        assert_eq!(stamp(&lacking(Lack::Compacted, None)), "compacted");
        assert_eq!(stamp(&Stamp::default()), "not recorded");
        assert_eq!(
            stamp(&lacking(Lack::WrongClock, Some(by(Cause::Request, "ann", "")))),
            r#"wrong clock, user "ann""#
        );
        assert_eq!(
            with_stamp(Object::new(), &lacking(Lack::NotRecorded, None)).to_string(),
            r#"{"time":null,"time_unknown":"not recorded","author":null}"#
        );
    }
}
