//! What a member reports in its metrics, and of which delays it warns.

use std::time::Duration;

use super::gates;
use super::report::Report;
use super::value::Settings;

const WARNING_UNARY_DEFAULT: Duration = Duration::from_millis(300);

/// What a member reports in its metrics, and of which delays it warns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Monitoring {
    /// `--metrics=extensive`
    pub extensive_metrics: bool,
    /// `--feature-gates`: name, stage, and whether the gate is enabled.
    pub feature_gates: Vec<(&'static str, &'static str, bool)>,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--warning-unary-request-duration`; 300 ms if it was 0.
    pub warning_unary_request_duration: Duration,
}

impl Monitoring {
    pub(super) fn read(settings: &Settings, report: &mut Report) -> Monitoring {
        let apply = report.take(settings.duration("warning-apply-duration"), Duration::ZERO);
        let unary = report.take(settings.duration("warning-unary-request-duration"), Duration::ZERO);
        Monitoring {
            extensive_metrics: settings.text("metrics") == "extensive",
            feature_gates: gates::all(settings),
            warning_apply_duration: apply,
            warning_unary_request_duration: if unary.is_zero() { WARNING_UNARY_DEFAULT } else { unary },
        }
    }
}
