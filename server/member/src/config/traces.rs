//! Where a member sends its traces.
//!
//! Source: etcd 3.7.4 server/embed/config_tracing.go.

use super::report::ConfigReport;
use super::value::GivenFlags;

const RATE_MAX: u32 = 1_000_000;

/// The flags `--distributed-tracing-*`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(madsim, allow(dead_code, reason = "ring 2 has no collector"))]
pub(crate) struct TraceSettings {
    pub address: String,
    pub service_name: String,
    pub instance_id: String,
    pub samples_per_million: u32,
}

impl TraceSettings {
    /// `None`: tracing is off, and so its flags are not checked.
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> Option<TraceSettings> {
        if !settings.bool("enable-distributed-tracing") {
            return None;
        }

        let rate = settings.int("distributed-tracing-sampling-rate");
        let samples_per_million =
            u32::try_from(rate).ok().filter(|rate| *rate <= RATE_MAX).ok_or_else(|| {
                let bound = if rate < 0 { "positive".to_owned() } else { format!("less than {RATE_MAX}") };
                // The spelling is etcd's.
                format!(
                    "distributed tracing configurition is not valid: (tracing sampling rate must be {bound})"
                )
            });

        let address = settings.text("distributed-tracing-address");
        Some(TraceSettings {
            address: address.strip_prefix("dns:///").unwrap_or(&address).to_owned(),
            service_name: settings.text("distributed-tracing-service-name"),
            instance_id: settings.text("distributed-tracing-instance-id"),
            samples_per_million: report.take(samples_per_million, 0),
        })
    }
}
