//! The names of an archive's objects, and the revisions that restores reserve.

use holdfast_archive::catalog::Catalog;
use holdfast_archive::names::Name;
use holdfast_archive::reservations::Precedent::{self, Joined, OtherMoment, Raised, Repeated};
use holdfast_archive::reservations::{Claim, REVISION_STEP};

#[test]
fn members_agree_in_any_order_and_another_moment_is_noticed() {
    let mut catalog = Catalog::default();
    let mut reserve = |cluster, member| {
        let other_members = (1..=3).filter(|other| *other != member).collect();
        let (reservation, precedent) = catalog.reserve(&Claim { cluster, member, other_members });
        catalog.reservations.insert(reservation);
        (reservation.revision / REVISION_STEP, precedent)
    };

    assert_eq!(reserve(7, 2), (1, Precedent::None));
    assert_eq!(reserve(7, 1), (1, Joined));
    assert_eq!(reserve(7, 2), (1, Repeated));
    assert_eq!(reserve(8, 3), (2, OtherMoment));
    assert_eq!(reserve(7, 3), (1, Joined));
    assert_eq!(reserve(9, 3), (3, Raised));
}

#[test]
fn only_exact_names_are_part_of_an_archive() {
    for text in [
        "generations/1/0000000042",
        "generations/12/snapshot-20261224T180000Z-4711-0f86d081.db",
        "restores/1000004711-5e884898da280471-0665a45920422f9d",
    ] {
        assert!(Name::parse(text).is_some(), "{text}");
        for other in [format!("{text}.bak"), format!("old/{text}"), text.replace("/1", "/01")] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }
}
