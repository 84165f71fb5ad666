//! `member`: lists and changes the members of the cluster.

mod replace;

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;

use super::get::is_serializable;
use super::member_arg::MemberArg;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, MemberChange, MemberChanged, print};

pub static SPEC: Spec = Spec::holder(
    "member <subcommand>",
    "Manages the members of the cluster",
    &[&ADD, &REMOVE, &UPDATE, &LIST, &PROMOTE, &replace::SPEC],
)
.group(Group::ClusterMaintenance);

const PEER_URLS: Flag<String> =
    Flag::text("peer-urls", "", "peer URLs of the member, separated by commas (required)");

const LEARNER: Flag<bool> = Flag::bool("learner", "add the member as a learner, which does not vote");
const CONSISTENCY: Flag<String> =
    Flag::text("consistency", "l", "read consistency: l (linearizable), or s (serializable, may be stale)")
        .values(&["l", "s"]);

static ADD: Spec = Spec::leaf("add <name>", "Adds a member to the cluster", |parsed| Box::pin(add(parsed)))
    .long(
        "Adds a member to the cluster.

Start the new member with the printed settings and an empty data directory. A voting member counts
toward the quorum at once, even before it starts, so it is safer to add a learner and promote it.",
    )
    .flags(&[PEER_URLS.spec, LEARNER.spec]);
static REMOVE: Spec = Spec::leaf("remove <member-id|name>", "Removes a member from the cluster", |parsed| {
    Box::pin(change(parsed, MemberChange::Removed))
});
static UPDATE: Spec = Spec::leaf("update <member-id|name>", "Changes the peer URLs of a member", |parsed| {
    Box::pin(change(parsed, MemberChange::Updated))
})
.flags(&[PEER_URLS.spec]);
static PROMOTE: Spec =
    Spec::leaf("promote <member-id|name>", "Promotes a learner to a voting member", |parsed| {
        Box::pin(change(parsed, MemberChange::Promoted))
    })
    .long(
        "Promotes a learner to a voting member.

The learner must have caught up with the leader.",
    );
static LIST: Spec = Spec::leaf("list", "Lists the members of the cluster", |parsed| Box::pin(list(parsed)))
    .long(
        "Lists the members of the cluster.

The simple format has one line per member, with these fields: ID, status, name, peer URLs, client URLs,
is learner.",
    )
    .flags(&[CONSISTENCY.spec]);

async fn add(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let name = match words.as_slice() {
        [] => return Err(Exit::arguments("member name not provided")),
        [name] => name,
        _ => {
            let urls = words.iter().filter(|word| word.to_lowercase().starts_with("http"));
            let hints: String = urls.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            return Err(Exit::arguments(format!("too many arguments{hints}")));
        }
    };
    let peer_urls = peer_urls(parsed)?;
    let (client, printer) = parsed.connect_bounded().await?;
    let request = pb::MemberAddRequest { peer_ur_ls: checked(&peer_urls)?, is_learner: parsed.get(LEARNER) };
    let response = client.member_add(request).await?;
    printer.print(&response)?;
    if printer.format != Format::Simple {
        return Ok(());
    }
    print(configuration(name, &peer_urls, &response).as_bytes())
}

fn peer_urls(parsed: &ParsedArgs) -> Result<String, Exit> {
    let urls = parsed.get(PEER_URLS);
    if urls.is_empty() { Err(Exit::arguments("member peer urls not provided")) } else { Ok(urls) }
}

/// Splits and checks a list of peer URLs. Source: etcd 3.7.4 client/pkg/types/urls.go (NewURLs).
fn checked(urls: &str) -> Result<Vec<String>, Exit> {
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    for url in urls.iter().map(|url| url.trim()) {
        let (scheme, rest) = url.split_once("://").unwrap_or((url.split(':').next().unwrap_or_default(), ""));
        let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        match scheme {
            "unix" | "unixs" => {}
            "http" | "https" if !host.contains(':') || host.ends_with(']') => {
                return Err(Exit::error(format!("URL address does not have the form \"host:port\": {url}")));
            }
            "http" | "https" if path.starts_with('/') => {
                return Err(Exit::error(format!("URL must not contain a path: {url}")));
            }
            "http" | "https" => {}
            _ => return Err(Exit::error(format!("URL scheme must be http, https, unix, or unixs: {url}"))),
        }
    }
    Ok(urls)
}

/// The environment variables with which the new member has to be started.
fn configuration(name: &str, peer_urls: &str, response: &pb::MemberAddResponse) -> String {
    let new = response.member.as_ref().map(|member| member.id);
    let mut cluster = Vec::new();
    for member in &response.members {
        let name = if Some(member.id) == new { name } else { &member.name };
        cluster.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
    }
    let quoted = |text: &str| quoted(text.as_bytes());
    format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        quoted(name),
        quoted(&cluster.join(",")),
        quoted(peer_urls)
    )
}

async fn change(parsed: &ParsedArgs, change: MemberChange) -> CommandResult {
    let words = parsed.texts();
    let [member] = words.as_slice() else { return Err(Exit::arguments("member ID is not provided")) };
    let member = MemberArg::parse(member, |why| format!("bad member ID arg ({why}), expecting ID in Hex"));
    let urls = if change == MemberChange::Updated { peer_urls(parsed)? } else { String::new() };
    let (client, printer) = parsed.connect_bounded().await?;
    match send(&client, change, member.id(&client).await?, &urls).await {
        Ok(changed) => printer.print(&changed),
        Err(exit) => Err(member.explained(&client, exit).await),
    }
}

/// `urls`: the new peer URLs, for an update.
async fn send(client: &Client, change: MemberChange, id: u64, urls: &str) -> Result<MemberChanged, Exit> {
    let (header, members) = match change {
        MemberChange::Removed => {
            let response = client.member_remove(pb::MemberRemoveRequest { id }).await?;
            (response.header, response.members)
        }
        MemberChange::Updated => {
            let peer_ur_ls = checked(urls)?;
            let response = client.member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await?;
            (response.header, response.members)
        }
        MemberChange::Promoted => {
            let response = client.member_promote(pb::MemberPromoteRequest { id }).await?;
            (response.header, response.members)
        }
    };
    Ok(MemberChanged { change, id, header, members })
}

async fn list(parsed: &ParsedArgs) -> CommandResult {
    let linearizable = !is_serializable(&parsed.get(CONSISTENCY))?;
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&client.member_list(pb::MemberListRequest { linearizable }).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_checked_before_a_request_is_sent() {
        for (urls, refused) in [
            ("http://a:1,https://[::1]:2,unix://x", None),
            ("nonsense:1", Some("URL scheme must be http, https, unix, or unixs: nonsense:1")),
            ("http://a", Some("URL address does not have the form \"host:port\": http://a")),
            ("http://a:1, http://b:2/x", Some("URL must not contain a path: http://b:2/x")),
        ] {
            assert_eq!(checked(urls).err().and_then(|exit| exit.text).as_deref(), refused, "{urls}");
        }
    }

    #[test]
    fn member_add_prints_how_to_start_the_member() {
        let member = |id, name: &str, url: &str| pb::Member {
            id,
            name: name.into(),
            peer_ur_ls: vec![url.into()],
            ..pb::Member::default()
        };
        let members = vec![member(1, "a", "http://a:1"), member(2, "", "http://b:1")];
        let response = pb::MemberAddResponse { header: None, member: Some(members[1].clone()), members };
        assert_eq!(
            configuration("b", "http://b:1", &response),
            "\nETCD_NAME=\"b\"\nETCD_INITIAL_CLUSTER=\"a=http://a:1,b=http://b:1\"\n\
             ETCD_INITIAL_ADVERTISE_PEER_URLS=\"http://b:1\"\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n"
        );
    }
}
