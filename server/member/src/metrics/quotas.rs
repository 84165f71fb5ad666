//! Metrics of `--quotas-file`. Anybody may read them, so they have the numbers of rules, and no prefix.

use std::collections::BTreeMap;

use prometheus::{GaugeVec, IntCounter, IntGauge, Opts};

use super::Registrar;

#[derive(Clone, Debug)]
pub(crate) struct QuotaMetrics {
    used_ratio: GaugeVec,
    file_invalid: IntGauge,
    pub refused: IntCounter,
}

impl QuotaMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> QuotaMetrics {
        QuotaMetrics {
            used_ratio: registrar.register(GaugeVec::new(
                Opts::new(
                    "holdfast_prefix_quota_used_ratio",
                    "How much of its quota the fullest group of a rule has.",
                ),
                &["rule"],
            )),
            file_invalid: registrar.gauge(
                "holdfast_prefix_quota_file_invalid",
                "1 if the file cannot be used, so that earlier rules are in force.",
            ),
            refused: registrar.counter(
                "holdfast_prefix_quota_refused_total",
                "Writes that the quota of a prefix has refused.",
            ),
        }
    }

    /// Replaces the `earlier` percentages of the rules.
    pub fn set(&self, earlier: &BTreeMap<u32, u64>, percents: &BTreeMap<u32, u64>, is_file_invalid: bool) {
        for rule in earlier.keys().filter(|rule| !percents.contains_key(rule)) {
            self.used_ratio.remove_label_values(&[&rule.to_string()]).expect("the last call has set it");
        }
        for (rule, percent) in percents {
            self.used_ratio.with_label_values(&[&rule.to_string()]).set(*percent as f64 / 100.0);
        }
        self.file_invalid.set(is_file_invalid.into());
    }
}
