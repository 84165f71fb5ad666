//! The server's command line as a table of commands. `holdfast completion` creates completion scripts and manual pages
//! from it. The server does not parse its flags with it: `config` reads them as etcd does.

use holdfast_ctl::cli::spec::{FlagSpec, Spec, ValueKind};
use holdfast_ctl::command::completion;
use holdfast_member::config::flags::FLAGS;
use holdfast_member::config::help::description;
use holdfast_member::config::table;

static CHECK_CONFIG: Spec = Spec::holder(
    "check-config [--show-settings] [flags]",
    "Validates the configuration and reports all problems, without starting a server",
    &[],
);

/// The table. It repeats the contents of `FLAGS`, so it is created only on request.
pub fn root() -> &'static Spec {
    let flags: Vec<FlagSpec> = FLAGS.iter().map(flag).collect();
    let others = holdfast_proxy::ROOT.commands.iter().chain(holdfast_lab_server::ROOT.commands).copied();
    let commands: Vec<&'static Spec> = [&CHECK_CONFIG, &completion::SPEC].into_iter().chain(others).collect();
    let root = Spec::holder(
        "holdfast [flags]",
        "A distributed key-value store that serves the etcd v3 API",
        commands.leak(),
    );
    Box::leak(Box::new(root.flags(flags.leak())))
}

fn flag(flag: &table::ServerFlag) -> FlagSpec {
    let (kind, values): (_, &[&str]) = match flag.kind {
        table::FlagSyntax::Bool => (ValueKind::Bool, &[]),
        table::FlagSyntax::OneOf(values) => (ValueKind::Text, values),
        _ => (ValueKind::Text, &[]),
    };
    FlagSpec {
        name: flag.name,
        short: None,
        kind,
        default: flag.default,
        if_bare: "",
        about: description(flag).leak(),
        values,
    }
}
