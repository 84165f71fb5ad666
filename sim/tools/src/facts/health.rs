//! The facts that explain why a member refuses requests: its verdict, its alarms, its sizes and their limits.

use holdfast_core::base::MemberId;
use holdfast_core::request::Alarm;
use holdfast_sim::record::views::{MemoryView, Period, SizeView, VerdictView};
use holdfast_sim::world::RunOutput;
use serde_json::json;

use super::Fact;

pub fn verdict_fact(period: &Period<(), VerdictView>) -> Fact {
    let VerdictView { is_in_doubt, reason } = &period.value;
    let state = if *is_in_doubt { "is in doubt" } else { "does not serve" };

    Fact {
        span_ns: period.span_ns.clone(),
        text: reason.as_ref().map_or(state.to_owned(), |reason| format!("{state}: {reason}")),
        json: json!({ "in_doubt": is_in_doubt, "reason": reason }),
    }
}

pub fn alarm_fact(output: &RunOutput, period: &Period<(MemberId, Alarm), ()>) -> Fact {
    let (id, alarm) = period.key;
    let number = output.history.ids.iter().position(|known| *known == id);
    let member = number.map_or(format!("{id:x}"), |m| output.plan.names.of(m));

    Fact {
        span_ns: period.span_ns.clone(),
        text: format!("{} of {member}", alarm.name()),
        json: json!({ "alarm": alarm.name(), "member": member }),
    }
}

pub fn size_fact(period: &Period<(), SizeView>) -> Fact {
    let SizeView { data_bytes, database_bytes, quota_bytes } = period.value;

    Fact {
        span_ns: period.span_ns.clone(),
        text: format!("data {}, database {database_bytes} B", share(data_bytes, quota_bytes)),
        json: json!({ "data_bytes": data_bytes, "database_bytes": database_bytes, "quota_bytes": quota_bytes }),
    }
}

pub fn memory_fact(period: &Period<(), MemoryView>) -> Fact {
    let MemoryView { data_bytes, data_bytes_max, used_bytes, limit_bytes } = period.value;

    Fact {
        span_ns: period.span_ns.clone(),
        text: format!("data {}, used {}", share(data_bytes, data_bytes_max), share(used_bytes, limit_bytes)),
        json: json!({
            "data_bytes": data_bytes, "data_bytes_max": data_bytes_max,
            "used_bytes": used_bytes, "limit_bytes": limit_bytes,
        }),
    }
}

/// A size with its limit, if it has one.
fn share(bytes: u64, bytes_max: Option<u64>) -> String {
    bytes_max.map_or(format!("{bytes} B"), |bytes_max| format!("{bytes} of {bytes_max} B"))
}
