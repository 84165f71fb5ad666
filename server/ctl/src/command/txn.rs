//! `txn`: reads the comparisons and requests of a transaction line by line.

use std::io::{self, IsTerminal as _};

use holdfast_api::go::number::parse_int;
use holdfast_api::go::quote::{quoted, unquote_prefix};
use holdfast_api::proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;

use super::argify::argify;
use super::{del, get, put};
use crate::cli::find::Path;
use crate::cli::parse;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::print_line;
use crate::terminal;

const INTERACTIVE: Flag<bool> = Flag::bool("interactive", "prompt for each section").short('i');

pub static SPEC: Spec =
    Spec::leaf("txn", "Runs an atomic transaction read from standard input", |parsed| Box::pin(txn(parsed)))
        .long(
            "Runs an atomic transaction read from standard input.

The input has three sections, each ended by an empty line: the comparisons, the requests to run if all
comparisons are true, and the requests to run otherwise. This input takes a job if it has no owner,
and otherwise reads the owner:

  create(\"owner\") = \"0\"

  put owner \"worker 1\"
  put state running

  get owner

A comparison tests version (ver), create (c), mod (m), value (val) or lease with =, !=, < or >.
A request is a get, put or del with its flags. Lines that start with # are comments. A file may end
after its last request.",
        )
        .group(Group::KeyValue)
        .flags(&[INTERACTIVE.spec]);

async fn txn(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.os_arguments().is_empty() {
        return Err(Exit::arguments("txn command does not accept argument"));
    }
    let (client, printer) = parsed.connect().await?;
    let mut lines = Lines::new(terminal::read_line, io::stdin().is_terminal());
    let interactive = parsed.get(INTERACTIVE);
    let prompt = |text| if interactive { print_line(text) } else { Ok(()) };
    prompt("compares:")?;
    let mut compare = Vec::new();
    while let Some(line) = lines.next()? {
        compare.push(parse_compare(&line).map_err(invalid)?);
    }
    prompt("success requests (get, put, del):")?;
    let success = read_ops(&mut lines).await?;
    prompt("failure requests (get, put, del):")?;
    let failure = read_ops(&mut lines).await?;
    printer.print(&client.txn(pb::TxnRequest { compare, success, failure }).await?)
}

fn invalid(text: impl std::fmt::Display) -> Exit {
    Exit::new(ExitKind::InvalidInput, text)
}

/// The input, from a terminal or from a file.
struct Lines<R> {
    read_line: R,
    /// At a terminal, the input ends with Ctrl-D, which cancels the transaction.
    is_terminal: bool,
    /// Whether a request has been read. After that, the end of a file also ends the remaining parts.
    has_request: bool,
}

impl<R: FnMut() -> io::Result<String>> Lines<R> {
    fn new(read_line: R, is_terminal: bool) -> Lines<R> {
        Lines { read_line, is_terminal, has_request: false }
    }

    /// Returns the next line that is not a comment, or `None` for an empty line, which ends a part.
    ///
    /// Errors: the input ends too early.
    fn next(&mut self) -> Result<Option<String>, Exit> {
        loop {
            let line = (self.read_line)().map_err(invalid)?;
            let is_last = !line.ends_with('\n');
            let text = line.trim();
            if is_last && (self.is_terminal || (text.is_empty() && !self.has_request)) {
                return Err(invalid(
                    "EOF: the input ends before any request; an empty line ends the compares",
                ));
            }
            if !text.starts_with('#') {
                return Ok((!text.is_empty()).then(|| text.to_owned()));
            }
        }
    }
}

async fn read_ops(lines: &mut Lines<impl FnMut() -> io::Result<String>>) -> Result<Vec<pb::RequestOp>, Exit> {
    let mut ops = Vec::new();
    while let Some(line) = lines.next()? {
        ops.push(parse_op(&line).await?);
        lines.has_request = true;
    }
    Ok(ops)
}

async fn parse_op(line: &str) -> Result<pb::RequestOp, Exit> {
    let words = argify(line)?;
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {line}")));
    }
    let wrong = || invalid(format!("invalid txn request: {line}"));
    let spec = [&get::SPEC, &put::SPEC, &del::SPEC].into_iter().find(|spec| words[0] == spec.name());
    // Global flags are not valid for a single request.
    let path = Path { specs: vec![spec.ok_or_else(wrong)?] };
    let matches = parse::parse(&path, &words[1..]).map_err(|_| wrong())?;
    let parsed = ParsedArgs::new(String::new(), path, matches);
    let request = match parsed.path.spec().name() {
        "get" if parsed.is_on_command_line(get::AT) => {
            return Err(invalid("`--at` is not for transactions".to_owned()));
        }
        "get" => Op::RequestRange(get::request(&parsed)?),
        // Standard input contains the next line, and not the value.
        "put" if parsed.os_arguments().len() < 2 && !parsed.get(put::IGNORE_VALUE) => {
            return Err(Exit::arguments(put::NEEDS));
        }
        "put" => Op::RequestPut(put::request(&parsed)?),
        _ => Op::RequestDeleteRange(del::request(&parsed).await?),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

/// Why a line is no comparison.
#[derive(Debug, thiserror::Error)]
enum CompareError<'a> {
    #[error("malformed comparison: {line}{}", quote_advice(.line))]
    NoTarget { line: &'a str },
    #[error("malformed comparison: {line}; got {target}(\"\")  \"\"{}", quote_advice(.line))]
    Malformed { line: &'a str, target: &'a str },
    #[error("invalid txn compare request: {line}")]
    InvalidNumber { line: &'a str },
    #[error("malformed comparison: {line} (unknown target {target})")]
    UnknownTarget { line: &'a str, target: &'a str },
    #[error("malformed comparison: {line} (unknown operator {})", quoted(.operator.as_bytes()))]
    UnknownOperator { line: &'a str, operator: &'a str },
}

fn quote_advice(line: &str) -> &'static str {
    let quotes = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2033}'];
    if line.contains(quotes) { "; quotes must be straight ones" } else { "" }
}

/// Parses a comparison such as `mod("key") > "0"`.
fn parse_compare(line: &str) -> Result<pb::Compare, CompareError<'_>> {
    let (target, rest) = line.split_once('(').ok_or(CompareError::NoTarget { line })?;
    let (key, result, value) = compare_parts(rest).ok_or(CompareError::Malformed { line, target })?;
    let text = String::from_utf8_lossy(&value).into_owned();
    let number = |base| parse_int(&text, base).map_err(|_| CompareError::InvalidNumber { line });
    let (target, union) = match target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number(10)?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        // Hexadecimal, as everywhere else for leases. etcdctl itself refuses every lease here.
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        _ => return Err(CompareError::UnknownTarget { line, target }),
    };
    let result = match result {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        operator => return Err(CompareError::UnknownOperator { line, operator }),
    };
    Ok(pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..pb::Compare::default()
    })
}

/// Parses the rest of a comparison, such as `"key") > "value"`.
fn compare_parts(text: &str) -> Option<(Vec<u8>, &str, Vec<u8>)> {
    let (key, rest) = unquote_prefix(text.trim_start())?;
    let rest = rest.strip_prefix(')')?.trim_start();
    let (result, rest) = rest.split_at(rest.find(char::is_whitespace)?);
    let (value, _) = unquote_prefix(rest.trim_start())?;
    Some((key, result, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_are_read_as_typed() {
        let compare = parse_compare(r#"val("k\n") != "v""#).expect("fine");
        assert_eq!(&compare.key[..], b"k\n");
        assert_eq!(compare.result(), CompareResult::NotEqual);
        assert_eq!(compare.target_union, Some(TargetUnion::Value("v".into())));
        let compare = parse_compare(r#"mod("k") > "5""#).expect("fine");
        assert_eq!(compare.target_union, Some(TargetUnion::ModRevision(5)));
        for (line, text) in [
            ("mod", "malformed comparison: mod"),
            (r#"mod("k") > "x""#, r#"invalid txn compare request: mod("k") > "x""#),
            (r#"size("k") > "1""#, r#"malformed comparison: size("k") > "1" (unknown target size)"#),
            (r#"mod("k") ~ "1""#, r#"malformed comparison: mod("k") ~ "1" (unknown operator "~")"#),
        ] {
            assert_eq!(parse_compare(line).expect_err("refused").to_string(), text);
        }
        assert!(parse_compare(r#"mod(k) > "1""#).is_err());
    }

    fn lines(mut input: &[u8], is_terminal: bool) -> Lines<impl FnMut() -> io::Result<String>> {
        let mut decoder = holdfast_api::text_file::LineDecoder::default();
        Lines::new(move || decoder.read_line(&mut input), is_terminal)
    }

    /// The number of comparisons and of the requests in both lists, or the error.
    async fn parts(text: &str) -> Result<[usize; 3], String> {
        let mut lines = lines(text.as_bytes(), false);
        let read = async {
            let mut compares = 0;
            while lines.next()?.is_some() {
                compares += 1;
            }
            Ok::<_, Exit>([compares, read_ops(&mut lines).await?.len(), read_ops(&mut lines).await?.len()])
        };
        read.await.map_err(|exit| exit.text.unwrap_or_default())
    }

    #[tokio::test]
    async fn a_file_is_read_as_editors_leave_it() {
        let compare = "mod(\"a\") = \"1\"";
        for (text, counts) in [
            (format!("{compare}\n\nput a 1\nput b 1\n\nput c 1\n\n"), [1, 2, 1]),
            (format!("{compare}\n\nput a 1\n\nput c 1"), [1, 1, 1]),
            (format!("{compare}\n\nput a 1\n"), [1, 1, 0]),
            (format!("\u{feff}{compare}\r\n\r\nput a 1  \r\n\r\nput c 1\r\n"), [1, 1, 1]),
            (format!("# if\n{compare}\n \t\n  # then\nput a 1\n\n# else\nput c 1\n# end"), [1, 1, 1]),
            ("\n\n\n".to_owned(), [0, 0, 0]),
        ] {
            assert_eq!(parts(&text).await, Ok(counts), "{text:?}");
        }
        for text in ["", "\n", &format!("{compare}\n"), compare, &format!("{compare}\n\n")] {
            assert!(parts(text).await.is_err_and(|why| why.starts_with("EOF: ")), "{text:?}");
        }
        let refused = lines(b"Z\xfcrich\n", false).next().expect_err("not UTF-8");
        assert!(refused.text.is_some_and(|text| text.contains("UTF-8")));
        assert!(lines(b"put a 1", true).next().is_err(), "Ctrl-D takes a line back");
    }

    #[tokio::test]
    async fn requests_are_read_with_their_flags() {
        let op = parse_op("get foo --prefix --limit 3").await.expect("fine");
        let Some(Op::RequestRange(range)) = op.request else { panic!("a range") };
        assert_eq!((&range.key[..], &range.range_end[..], range.limit), (&b"foo"[..], &b"fop"[..], 3));
        let op = parse_op(r#"put "a b" 'c d' --prev-kv"#).await.expect("fine");
        let Some(Op::RequestPut(put)) = op.request else { panic!("a put") };
        assert_eq!((&put.key[..], &put.value[..], put.prev_kv), (&b"a b"[..], &b"c d"[..], true));
        for (line, text) in [
            ("get", "invalid txn compare request: get"),
            ("frob foo", "invalid txn request: frob foo"),
            ("get foo --nonesuch", "invalid txn request: get foo --nonesuch"),
            ("get foo -w json", "invalid txn request: get foo -w json"),
        ] {
            let exit = parse_op(line).await.expect_err("refused");
            assert_eq!((exit.code, exit.text.as_deref()), (3, Some(text)));
        }
    }
}
