//! `console`: shows the cluster in a browser. etcdctl has no such command, but any etcd supports it.

use holdfast_client::Client;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::console::Console;
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::{print_error_line, print_line};
use crate::signals::Signals;

const PORT: Flag<u64> = Flag::uint("port", "0", "port on 127.0.0.1; 0 selects a free one");
pub const WRITE: Flag<bool> = Flag::bool("write", "let the console change, delete and restore keys");

pub static SPEC: Spec =
    Spec::leaf("console", "Shows the cluster, its keys and its past in a browser", |parsed| Box::pin(console(parsed)))
        .extension()
        .long(
            "Shows the cluster, its keys and its past in a browser.

The command serves a page on 127.0.0.1, prints its address, and runs until it is interrupted. The address contains a
secret: whoever knows it can use the console with your rights. Without --write, the console only reads.",
        )
        .group(Group::ClusterMaintenance)
        .flags(&[PORT.spec, WRITE.spec]);

async fn console(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.texts().is_empty() {
        return Err(Exit::arguments("console command accepts no arguments"));
    }
    let port =
        u16::try_from(parsed.get(PORT)).map_err(|_| Exit::arguments("--port: the highest port is 65535"))?;
    let client = Client::connect(globals::config(parsed).await?).await.map_err(bad_connection)?;
    let mut signals = Signals::new().map_err(Exit::error)?;
    let url = Console::new(client, globals::timeouts(parsed), parsed.get(WRITE)).serve(port).await?;
    print_error_line("Open this address in a browser, and keep it secret. Ctrl-C ends the console.");
    print_line(&url)?;
    signals.recv().await;
    Ok(())
}
