use holdfast_core::Start;
use holdfast_core::base::{ClusterId, MemberId};
use holdfast_core::internal::Remains;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::Member;
use holdfast_core::storage::wal::Identity;
use holdfast_net::peer::{MemberList, Presence};

use super::damaged::{ForeignData, Standing, standing};
use super::list::{ListedHost, read};
use super::rules::{Seen, Wait, check_unused_voter, first_start, is_before_founding, next_change};
use crate::config::{FlagContext, StartAction, parse};

fn host(number: u64) -> ListedHost {
    ListedHost { name: format!("m{number}"), urls: vec![format!("http://m{number}:2380")] }
}

/// A letter for each of m0, m1 and so on: `V` is a voter, `L` a learner, `v` and `l` have not started, `-` is no
/// member.
fn members(letters: &str) -> Vec<Member> {
    let member = |(number, letter): (u64, char)| Member {
        id: MemberId(number + 1),
        name: if letter.is_uppercase() { host(number).name } else { String::new() },
        peer_urls: host(number).urls,
        is_learner: letter.eq_ignore_ascii_case(&'l'),
        ..Member::default()
    };
    (0..).zip(letters.chars()).filter(|(_, letter)| *letter != '-').map(member).collect()
}

/// A word for each host: `empty`, `lost-ID`, `silent`, or the members that it reports.
fn seen(words: &str) -> Vec<Seen> {
    let presence = |word| match word {
        "empty" => Presence::Empty,
        "lost-3" => Presence::Lost(MemberId(3)),
        "lost-9" => Presence::Lost(MemberId(9)),
        "silent" => Presence::Silent("refused".to_owned()),
        letters => Presence::Member(MemberList {
            cluster_id: ClusterId(7),
            members: members(letters),
            removed: letters.match_indices('-').map(|(at, _)| MemberId(at as u64 + 1)).collect(),
            has_etcd: false,
        }),
    };
    (0..)
        .zip(words.split(' '))
        .map(|(number, word)| Seen { host: host(number), presence: presence(word), introduction: None })
        .collect()
}

#[test]
fn empty_host_starts_only_if_no_data_can_be_lost() {
    let silent = || Err(Wait::Silent { name: "m2".to_owned(), why: "refused".to_owned() });
    for (name, hosts, expected) in [
        ("m0", "silent empty empty", Ok("founds")),
        ("m1", "empty silent empty", Err(Wait::Founder("m0".to_owned()))),
        ("m0", "silent empty silent", silent()),
        ("m0", "silent empty VVV", Err(Wait::Leader)),
        ("m1", "vvv silent empty", Ok("joins")),
        ("m1", "Vl silent silent", Ok("joins")),
        ("m1", "Vvv silent lost-3", Ok("joins")),
        ("m0", "silent empty lost-3", Err(Wait::Leader)),
        // The list of m0 is outdated in these cases.
        ("m1", "vvv silent silent", silent()),
        ("m1", "vvv silent vVV", Err(Wait::Leader)),
        ("m1", "VlV silent V-V", Err(Wait::Leader)),
        ("m1", "VlV silent silent", silent()),
    ] {
        let start = first_start(name, "token", &seen(hosts)).map(|first| first.start);
        let start = start.map(|start| if matches!(start, Start::Join) { "joins" } else { "founds" });
        assert_eq!(start, expected, "{name} sees {hosts}");
    }
}

#[test]
fn host_that_may_have_voted_keeps_its_id_only_if_no_majority_can_replace_it() {
    for (number, hosts, expected) in [
        (2, "VVv VVv silent", Err(Wait::Replacement(MemberId(3)))),
        (0, "silent vVv vvv", Err(Wait::Replacement(MemberId(1)))),
        (3, "VVVvv VVVvv VVVvv silent lost-3", Err(Wait::Replacement(MemberId(4)))),
        // No client has been served yet, or the host is a learner.
        (2, "vvv vvv silent", Ok(())),
        (2, "VVl VVl silent", Ok(())),
        // Two empty hosts could elect one of them.
        (1, "Vvv silent empty", Ok(())),
        (2, "Vvv empty silent", Err(Wait::Leader)),
        (2, "VVv empty silent", Ok(())),
    ] {
        assert_eq!(
            check_unused_voter(&host(number).name, MemberId(number + 1), &seen(hosts)),
            expected,
            "{hosts}"
        );
    }
}

#[test]
fn only_an_empty_founder_shows_that_there_is_no_cluster_yet() {
    for (hosts, expected) in [
        ("empty silent silent", true),
        ("silent silent empty", false),
        ("empty silent vvv", false),
        ("empty silent lost-3", false),
    ] {
        assert_eq!(is_before_founding(&seen(hosts)), expected, "{hosts}");
    }
}

#[test]
fn initial_member_writes_the_first_entries_also_if_its_file_has_grown() {
    let founder = first_start("m0", "token", &seen("silent empty empty")).expect("all hosts are empty");
    let Start::New(bootstrap) = founder.start else { panic!("m0 creates the cluster") };
    let mut hosts = seen("vvv silent empty empty empty");
    let Presence::Member(list) = &mut hosts[0].presence else { unreachable!("m0 has a list") };
    list.cluster_id = bootstrap.cluster_id();
    for (number, member) in (0..).zip(&mut list.members) {
        member.id =
            Bootstrap { name: host(number).name, ..bootstrap.clone() }.member_id().expect("it is listed");
    }
    let second = first_start("m1", "token", &hosts).expect("it is a member");
    assert!(matches!(second.start, Start::New(own) if own.cluster_id() == bootstrap.cluster_id()));
}

#[test]
fn leader_removes_only_lost_members_and_stopped_ones_that_are_not_listed() {
    for (cluster, hosts, listed_count, expected) in [
        ("VVV", "silent V V", 3, "nothing"),
        ("VVV", "silent V silent", 3, "nothing"),
        ("VVv", "silent V empty", 3, "nothing"),
        ("VVl", "silent V V", 3, "nothing"),
        ("VVV", "silent V empty", 3, "remove m2, which has lost its data"),
        ("VVl", "silent V lost-3", 3, "remove m2, which has lost its data"),
        ("VVv", "silent V lost-3", 3, "remove m2, which has lost its data"),
        ("VV", "silent V lost-3", 3, "nothing"),
        ("VVV", "silent V lost-3", 3, "remove m2, which has lost its data"),
        ("VVl", "silent V lost-9", 3, "nothing"),
        ("VV", "silent V empty", 3, "add m2 as a learner"),
        ("V-L", "silent empty V", 3, "promote m2"),
        ("VV-VV", "silent V empty V empty", 5, "remove m4, which has lost its data"),
        ("VV", "silent V silent", 3, "m2 does not respond: refused"),
        ("VV", "silent V V", 3, "m2 is no member, but has data"),
        ("VVVV", "silent V V V", 3, "m3 is not in the file, and will be removed when it has stopped"),
        ("VVVV", "silent V V silent", 3, "remove http://m3:2380, which is not in the file"),
        ("VVV", "silent V silent", 0, "the cluster knows the leader by another URL"),
    ] {
        let seen = seen(hosts);
        let (listed, unlisted) = seen.split_at(listed_count);
        let decision = match next_change(MemberId(1), &members(cluster), listed, unlisted) {
            Ok(change) => change.map_or("nothing".to_owned(), |change| change.to_string()),
            Err(wait) => wait.to_string(),
        };
        assert!(decision.starts_with(expected), "{cluster} with {hosts}: {decision}");
    }
}

#[test]
fn damaged_host_asks_only_for_the_removal_of_its_own_member() {
    for (cluster, member, hosts, expected) in [
        (7, 3, "VVV VVV silent", Ok(Standing::AtThisHost)),
        (7, 3, "VV- VV- silent", Ok(Standing::Removed)),
        // Without a ledger to compare, one host of two is not believed.
        (7, 3, "VVV VV- silent", Ok(Standing::AtThisHost)),
        (7, 3, "empty lost-9 silent", Ok(Standing::Unknown)),
        (7, 9, "VVV VVV silent", Ok(Standing::Unknown)),
        (7, 2, "VVV silent silent", Err(ForeignData::Member("http://m1:2380".to_owned()))),
        (8, 3, "VV- VV- silent", Err(ForeignData::Cluster(ClusterId(8)))),
    ] {
        let own = Identity { cluster_id: ClusterId(cluster), member_id: MemberId(member) };
        assert_eq!(
            standing("m2", own, &Remains::new(own.member_id, None), &seen(hosts)),
            expected,
            "{own:?} with {hosts}"
        );
    }
}

#[test]
fn mistake_in_the_file_is_reported_with_its_line() {
    let flags = ["--name=m0", "--initial-advertise-peer-urls=http://m0:2380"].map(str::to_owned);
    let Ok(StartAction::Run(config)) = parse(&flags, &FlagContext::EMPTY) else {
        panic!("the flags are valid")
    };
    let file = tempfile::NamedTempFile::new().expect("a scratch file");
    let read = |text: &str| {
        std::fs::write(&file, text).expect("the file is writable");
        read(file.path(), &config.cluster).map_err(|error| error.to_string())
    };
    assert_eq!(
        read("\u{feff}# hosts\r\nm1 = http://m1:2380\r\n\r\nm0=http://m0:2380"),
        Ok(vec![host(0), host(1)])
    );
    let many: Vec<String> = (0..17).map(|number| format!("m{number}=http://m{number}:2380")).collect();
    for (text, expected) in [
        ("", "lacks the line of this host, m0=http://m0:2380"),
        ("m0=http://m0:2380\nm1", ":2: expected NAME=PEER_URL"),
        ("m0=http://m0:2380\nm1=http://m0:2380", ":2: an earlier line has the same name or URL"),
        (&many.join(","), ":1: expected NAME=PEER_URL"),
        (&many.join("\n"), ":17: a file may have at most 16 hosts"),
    ] {
        let error = read(text).expect_err("the file is wrong");
        assert!(error.ends_with(expected), "{error}");
    }
}
