//! What a member reports in its metrics, and of which delays it warns.

use std::time::Duration;

use super::report::ConfigReport;
use super::value::GivenFlags;
use super::{TraceSettings, gates};

const WARNING_UNARY_DEFAULT: Duration = Duration::from_millis(300);

/// What a member reports in its metrics, and of which delays it warns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Monitoring {
    /// `--metrics=extensive`
    pub extensive_metrics: bool,
    /// `--feature-gates`: name, stage, and whether the gate is enabled.
    pub feature_gates: Vec<(&'static str, &'static str, bool)>,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--warning-unary-request-duration`; 300 ms if it was 0, and zero if it was negative.
    pub warning_unary_request_duration: Duration,
    /// `None` without `--enable-distributed-tracing`.
    pub(crate) traces: Option<TraceSettings>,
}

impl Monitoring {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> Monitoring {
        let unary = match settings.duration_ns("warning-unary-request-duration") {
            0 => WARNING_UNARY_DEFAULT,
            _ => settings.duration("warning-unary-request-duration"),
        };
        Monitoring {
            extensive_metrics: settings.text("metrics") == "extensive",
            feature_gates: gates::all(settings),
            warning_apply_duration: settings.duration("warning-apply-duration"),
            warning_unary_request_duration: unary,
            traces: TraceSettings::read(settings, report),
        }
    }
}
