//! Checks the certificate policies of a path (RFC 5280, section 6.1).
//!
//! etcd accepts every policy, so it only matters whether some policy is valid in the whole path. The last level of the
//! RFC's tree of policies decides that, and the other levels are not kept.
//!
//! Source: Go crypto/x509/verify.go (policiesValid).

use std::collections::BTreeSet;

use crate::tls::certificate::Certificate;
use crate::tls::certificate::extensions::Extensions;

/// The contents of the object identifier 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// Returns whether a path has a valid policy or needs none. Shape of `path`: from the end entity to the root, whose
/// policies and constraints do not count.
pub fn are_valid(path: &[&Certificate]) -> bool {
    let [end_entity, intermediates @ .., _root] = path else { return true };
    let mut expected = Policies::from([ANY_POLICY]);
    let mut all_have_policies = true;
    // The numbers of certificates that may follow before each restriction applies.
    let [mut until_required, mut until_no_mapping, mut until_no_any] = [u64::MAX; 3];
    for certificate in intermediates.iter().rev() {
        let extensions = &certificate.extensions;
        all_have_policies &= !extensions.policies.is_empty();
        if all_have_policies && until_no_mapping > 0 && maps_any_policy(extensions) {
            return false;
        }
        let is_self_issued = certificate.subject() == certificate.issuer();
        let valid = valid_policies(extensions, &expected, until_no_any > 0 || is_self_issued);
        expected = map_policies(extensions, &valid, until_no_mapping > 0);
        let count_down = |count: u64, limit: Option<u64>| {
            count.saturating_sub(u64::from(!is_self_issued)).min(limit.unwrap_or(u64::MAX))
        };
        until_required = count_down(until_required, extensions.require_explicit_policy);
        until_no_mapping = count_down(until_no_mapping, extensions.inhibit_policy_mapping);
        until_no_any = count_down(until_no_any, extensions.inhibit_any_policy);
    }
    let is_required = until_required <= 1 || end_entity.extensions.require_explicit_policy == Some(0);
    !is_required || !valid_policies(&end_entity.extensions, &expected, until_no_any > 0).is_empty()
}

/// The policies of a certificate that its issuers allow.
fn valid_policies<'a>(extensions: &'a Extensions, expected: &Policies<'a>, allows_any: bool) -> Policies<'a> {
    let named = extensions.policies.iter().map(Vec::as_slice).filter(|policy| *policy != ANY_POLICY);
    let mut valid: Policies<'a> = named.filter(|policy| includes(expected, policy)).collect();
    if allows_any && extensions.policies.contains(ANY_POLICY) {
        valid.extend(expected);
    }
    valid
}

/// The policies that the next certificate may have. If mapping is not allowed, a mapped policy is lost.
fn map_policies<'a>(extensions: &'a Extensions, valid: &Policies<'a>, allows_mapping: bool) -> Policies<'a> {
    let mappings = &extensions.policy_mappings;
    let mapped: Policies<'a> = mappings.iter().map(|(from, _)| from.as_slice()).collect();
    let applied = mappings.iter().filter(|(from, _)| allows_mapping && includes(valid, from));
    valid.difference(&mapped).copied().chain(applied.map(|(_, to)| to.as_slice())).collect()
}

fn maps_any_policy(extensions: &Extensions) -> bool {
    extensions.policy_mappings.iter().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY)
}

fn includes(policies: &Policies<'_>, policy: &[u8]) -> bool {
    policies.contains(policy) || policies.contains(ANY_POLICY)
}
