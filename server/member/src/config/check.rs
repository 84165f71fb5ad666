//! Checks that concern no single group of settings.
//! Source: etcd v3.7.4 server/embed/config.go (Validate).

use super::flags::FLAGS;
use super::report::ConfigReport;
use super::table::FlagSupport;
use super::value::GivenFlags;

const QUOTA_BYTES_SUGGESTED_MAX: u64 = 8 << 30;
const REQUEST_BYTES_SUGGESTED_MAX: u64 = 10 << 20;

/// Checks that apply only to flags and environment variables, not to a config file, in which these settings have
/// defaults.
pub fn check_flags_only(settings: &GivenFlags, report: &mut ConfigReport) {
    if settings.text("discovery-fallback") == "proxy" {
        report.refuse("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"");
    }
    if settings.is_set("listen-client-urls") && !settings.is_set("advertise-client-urls") {
        report.refuse("--advertise-client-urls is required when --listen-client-urls is set explicitly");
    }
}

/// Refuses unsupported flags and warns of flags without effect, according to the table of flags.
pub fn check_status(settings: &GivenFlags, report: &mut ConfigReport) {
    for flag in FLAGS {
        let Some(value) = settings.get(flag.name) else { continue };
        let is_changed = !flag.means_default(value);
        match flag.status {
            FlagSupport::Unsupported if is_changed => {
                report.refuse(format!("--{} is not supported yet", flag.name))
            }
            FlagSupport::NoEffect(reason) if is_changed => {
                report.warnings.push(format!("--{} has no effect: {reason}", flag.name));
            }
            FlagSupport::Deprecated(text) => report.warnings.push(text.to_owned()),
            FlagSupport::Supported
            | FlagSupport::OnlyDefault
            | FlagSupport::Unsupported
            | FlagSupport::NoEffect(_) => {}
        }
    }
}

/// Warns of values that work, but are unwise.
pub fn warn_of_settings(settings: &GivenFlags, warnings: &mut Vec<String>) {
    if settings.text("name") == "default" {
        warnings.push(
            "it isn't recommended to use default name, please set a value for --name. \
             Note that etcd might run into issue when multiple members have the same default name"
                .to_owned(),
        );
    }
    if settings.int("quota-backend-bytes") > QUOTA_BYTES_SUGGESTED_MAX as i64 {
        warnings.push(format!("quota exceeds the maximum value: {QUOTA_BYTES_SUGGESTED_MAX} bytes"));
    }
    if settings.uint("max-request-bytes") > REQUEST_BYTES_SUGGESTED_MAX {
        warnings.push(format!("exceeded recommended request limit: {REQUEST_BYTES_SUGGESTED_MAX} bytes"));
    }
    if settings.bool("unsafe-no-fsync") {
        warnings.push("--unsafe-no-fsync: a crash loses writes that were acknowledged".to_owned());
    }
}
