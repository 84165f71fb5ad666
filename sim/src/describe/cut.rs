//! Network partitions as text.

use holdfast_scenarios::MemberNames;

/// Describes a partition: `m0 m1 | m2 m3 m4` if groups are fully separated, otherwise each blocked direction. Members
/// that are cut off from their clients are listed too.
pub fn cut(names: &MemberNames, size: usize, links: &[(usize, usize)], clients: &[usize]) -> String {
    let mut parts = Vec::new();
    if !links.is_empty() {
        parts.push(describe_groups(names, size, links).unwrap_or_else(|| describe_links(names, links)));
    }
    if !clients.is_empty() {
        parts.push(format!("{} from clients", describe_members(names, clients)));
    }
    parts.join(", ")
}

fn describe_members(names: &MemberNames, members: &[usize]) -> String {
    members.iter().map(|m| names.of(*m)).collect::<Vec<_>>().join(" ")
}

/// `None`: the blocked links do not divide the members into groups.
fn describe_groups(names: &MemberNames, size: usize, links: &[(usize, usize)]) -> Option<String> {
    let is_cut = |a: usize, b: usize| links.contains(&(a, b));
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for m in 0..size {
        match groups.iter_mut().find(|group| !is_cut(m, group[0]) && !is_cut(group[0], m)) {
            Some(group) => group.push(m),
            None => groups.push(vec![m]),
        }
    }
    let group_of = |m: usize| groups.iter().position(|group| group.contains(&m));
    let pairs = || (0..size).flat_map(move |a| (0..size).map(move |b| (a, b))).filter(|(a, b)| a != b);
    let is_clean = pairs().all(|(a, b)| is_cut(a, b) == (group_of(a) != group_of(b)));
    is_clean
        .then(|| groups.iter().map(|group| describe_members(names, group)).collect::<Vec<_>>().join(" | "))
}

/// Lists the blocked links by sender; a link that is blocked in both directions appears once.
fn describe_links(names: &MemberNames, links: &[(usize, usize)]) -> String {
    let mut parts = Vec::new();
    for &(a, b) in links {
        if !links.contains(&(b, a)) {
            parts.push(format!("{a} -x {b}", a = names.of(a), b = names.of(b)));
        } else if a < b {
            parts.push(format!("{a} x {b}", a = names.of(a), b = names.of(b)));
        }
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_into_groups_is_described_by_groups() {
        let across = [(0, 2), (2, 0), (1, 2), (2, 1)];
        assert_eq!(cut(&MemberNames::default(), 3, &across, &[]), "m0 m1 | m2");
        assert_eq!(cut(&MemberNames::default(), 3, &across, &[2]), "m0 m1 | m2, m2 from clients");
        assert_eq!(cut(&MemberNames::default(), 3, &[], &[1]), "m1 from clients");
    }

    #[test]
    fn other_partitions_are_described_by_links() {
        assert_eq!(cut(&MemberNames::default(), 3, &[(0, 1), (0, 2)], &[]), "m0 -x m1, m0 -x m2");
        assert_eq!(cut(&MemberNames::default(), 3, &[(0, 1), (1, 0)], &[]), "m0 x m1");
    }
}
