//! Members as arguments of commands: their ids in hexadecimal, as in etcdctl, or their names.

use holdfast_api::go::number::{NumberError, parse_uint};
use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use holdfast_core::Status as Refusal;

use crate::exit::Exit;

/// An argument that selects a member. If it can be read as an id, it is one, whatever the names of the members are.
pub struct MemberArg {
    text: String,
    id: Result<u64, NotAnId>,
}

/// etcdctl's text for an argument that is no id, which depends on the command.
struct NotAnId(String);

impl MemberArg {
    /// `invalid`: etcdctl's error for an argument that is no id, with the reason as its argument.
    pub fn parse(text: &str, invalid: impl FnOnce(NumberError) -> String) -> MemberArg {
        MemberArg { text: text.to_owned(), id: parse_uint(text, 16).map_err(invalid).map_err(NotAnId) }
    }

    /// The member's id. A name is looked up in the cluster.
    ///
    /// Errors: no member has the name, or several have it.
    pub async fn id(&self, client: &Client) -> Result<u64, Exit> {
        match &self.id {
            Ok(id) => Ok(*id),
            Err(NotAnId(invalid)) => {
                let members = members(client).await?;
                find(&members, &self.text).map_err(|why| Exit::arguments(format!("{invalid}: {why}")))
            }
        }
    }

    /// Adds advice to the error of a request, if the argument was read as an id that no member has, but is a name.
    pub async fn explained(&self, client: &Client, exit: Exit) -> Exit {
        let refusals = [Refusal::MemberNotFound.text(), Refusal::BadLeaderTransferee.text()];
        let text = exit.text.as_deref().filter(|text| self.id.is_ok() && refusals.contains(text));
        let Some(text) = text else { return exit };
        // Without the list there is no advice, and the error remains as it is.
        let members = members(client).await.unwrap_or_default();
        let Some(member) = members.iter().find(|member| member.name == self.text) else { return exit };
        let name = quoted(self.text.as_bytes());
        let advice = format!("{name} was read as an ID; the ID of the member {name} is {:x}", member.id);
        Exit { text: Some(format!("{text}: {advice}")), ..exit }
    }
}

/// The members on which a majority agrees: with an old list, a command could change the wrong one.
async fn members(client: &Client) -> Result<Vec<pb::Member>, Exit> {
    Ok(client.member_list(pb::MemberListRequest { linearizable: true }).await?.members)
}

/// Why a name selects no member, and what to type instead.
#[derive(Debug, PartialEq, thiserror::Error)]
enum NameError<'a> {
    #[error("{} members have the name {}; type an ID: {}", .members.len(), quote(.name), with_urls(.members))]
    Ambiguous { name: &'a str, members: Vec<&'a pb::Member> },
    #[error(
        "no member has the name {}; a member has no name before its first start; type its ID: {}",
        quote(.name), with_urls(.members)
    )]
    Unstarted { name: &'a str, members: Vec<&'a pb::Member> },
    #[error("no member has the name {}; did you mean {}?", quote(.name), quote_all(.near, " or "))]
    Misspelled { name: &'a str, near: Vec<&'a str> },
    #[error("no member has the name {}; the names are {}", quote(.name), quote_all(.names, ", "))]
    Unknown { name: &'a str, names: Vec<&'a str> },
}

fn quote(name: &str) -> String {
    quoted(name.as_bytes())
}

fn quote_all(names: &[&str], separator: &str) -> String {
    names.iter().copied().map(quote).collect::<Vec<_>>().join(separator)
}

fn with_urls(members: &[&pb::Member]) -> String {
    let each = members.iter().map(|member| format!("{:x} ({})", member.id, member.peer_ur_ls.join(",")));
    each.collect::<Vec<_>>().join(" or ")
}

/// Finds the id of the member with a name.
fn find<'a>(members: &'a [pb::Member], name: &'a str) -> Result<u64, NameError<'a>> {
    let (named, unstarted): (Vec<_>, Vec<_>) = members.iter().partition(|member| !member.name.is_empty());
    let namesakes: Vec<&pb::Member> = named.iter().copied().filter(|member| member.name == name).collect();
    let near = nearest(&named, name);
    match namesakes.as_slice() {
        [member] => Ok(member.id),
        [] if !unstarted.is_empty() => Err(NameError::Unstarted { name, members: unstarted }),
        [] if !near.is_empty() => Err(NameError::Misspelled { name, near }),
        [] => Err(NameError::Unknown { name, names: named.iter().map(|member| &*member.name).collect() }),
        _ => Err(NameError::Ambiguous { name, members: namesakes }),
    }
}

/// The names that differ from `name` in the fewest letters, if these are few.
fn nearest<'a>(members: &[&'a pb::Member], name: &str) -> Vec<&'a str> {
    let letters_max = (1 + name.chars().count() / 6).min(3);
    let distance = |member: &&'a pb::Member| (strsim::osa_distance(name, &member.name), &*member.name);
    let near: Vec<(usize, &str)> =
        members.iter().map(distance).filter(|(letters, _)| *letters <= letters_max).collect();
    let fewest = near.iter().map(|(letters, _)| *letters).min();
    near.into_iter().filter(|(letters, _)| Some(*letters) == fewest).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> pb::Member {
        let peer_ur_ls = vec![format!("http://10.0.0.{id}:2380")];
        pb::Member { id, name: name.to_owned(), peer_ur_ls, ..pb::Member::default() }
    }

    #[test]
    fn a_name_selects_the_only_member_that_has_it() {
        let mut members = vec![member(10, "db-a"), member(11, "db-b"), member(12, "backup")];
        assert_eq!(find(&members, "db-b"), Ok(11));
        let refused =
            |members: &[pb::Member], name: &str| find(members, name).expect_err("refused").to_string();
        assert_eq!(
            refused(&members, "db-c"),
            "no member has the name \"db-c\"; did you mean \"db-a\" or \"db-b\"?"
        );
        assert_eq!(
            refused(&members, "bakcup"),
            "no member has the name \"bakcup\"; did you mean \"backup\"?"
        );
        assert_eq!(
            refused(&members, "x\n"),
            "no member has the name \"x\\n\"; the names are \"db-a\", \"db-b\", \"backup\""
        );
        members.push(member(13, "db-a"));
        assert_eq!(
            refused(&members, "db-a"),
            "2 members have the name \"db-a\"; type an ID: a (http://10.0.0.10:2380) or d (http://10.0.0.13:2380)"
        );
    }

    #[test]
    fn an_unstarted_member_is_selected_by_its_id_only() {
        let members = [member(10, "m1"), member(11, "")];
        let expected =
            "; a member has no name before its first start; type its ID: b (http://10.0.0.11:2380)";
        for name in ["m2", ""] {
            let text = format!("no member has the name {name:?}{expected}");
            assert_eq!(find(&members, name).expect_err("refused").to_string(), text);
        }
    }
}
