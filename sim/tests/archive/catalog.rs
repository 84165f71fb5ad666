//! The names of an archive's objects.

use holdfast_archive::names::Name;

#[test]
fn only_exact_names_are_part_of_an_archive() {
    for text in ["generations/1/0000000042", "generations/12/snapshot-20261224T180000Z-4711-0f86d081.db"] {
        assert!(Name::parse(text).is_some(), "{text}");
        for other in [format!("{text}.bak"), format!("old/{text}"), text.replace("/1", "/01")] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }
}
