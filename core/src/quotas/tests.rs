use super::*;

const RULES: &str = "# All kinds
/registry/*/       25%
/registry/leases/  none   # but this one
/registry/         1.5KiB warn
/registry/pods/kube\\x20system/ 2MB\r
*/ 1Gi";

#[test]
fn longest_match_wins_and_a_name_wins_over_a_star() {
    let rules: QuotaRules = RULES.parse().expect("they are valid");
    let group_of = |key: &'static str| {
        let found = rules.find(key.as_bytes())?;
        Some((str::from_utf8(found.name).ok()?, rules.rules[found.rule].quota_bytes(Some(1000))))
    };

    assert_eq!(group_of("/registry/pods/web/a"), Some(("/registry/pods/", Some(250))));
    assert_eq!(
        group_of("/registry/pods/kube system/a"),
        Some(("/registry/pods/kube system/", Some(2_000_000)))
    );
    assert_eq!(group_of("/registry/leases/a"), Some(("/registry/leases/", None)));
    assert_eq!(group_of("/registry/health"), Some(("/registry/", Some(1536))));
    assert_eq!(group_of("jobs/a"), Some(("jobs/", Some(1 << 30))));
    assert_eq!(group_of("compact_rev_key"), None);
    assert_eq!(rules.to_string().parse(), Ok(rules));
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (line, cause) in [
        ("/a/", "a rule is a prefix, a size"),
        ("/a/ 100 MiB", "a rule is a prefix, a size"),
        ("/a/ 0", "\"0\" is not a size"),
        ("/a/ 101%", "\"101%\" is not a size"),
        ("/a/ 99999999999TiB", "\"99999999999TiB\" is not a size"),
        ("/*/a/ 1MB", "`*` may only"),
        ("\"\" 1MB", "a prefix has no quotes"),
        ("/\\xé/ 1MB", "a backslash"),
        ("/first/ 2MB", "an earlier line"),
    ] {
        let error = format!("/first/ 1MB\n\n{line}").parse::<QuotaRules>().expect_err(line).to_string();
        assert!(error.starts_with(&format!("line 3: {cause}")), "{error}");
    }
}
