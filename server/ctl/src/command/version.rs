//! `version`: prints the version.

use crate::cli::spec::{Group, Spec};
use crate::output::print;

/// The version of etcdctl that this client is compatible with. Scripts parse these lines.
const LINES: &[u8] = b"etcdctl version: 3.7.4\nAPI version: 3.7\n";

pub static SPEC: Spec =
    Spec::leaf("version", "Shows the etcdctl and API versions that this client is compatible with", |_| {
        Box::pin(async { print(LINES) })
    })
    .group(Group::Utility);
