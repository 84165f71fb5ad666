//! Responses of single endpoints.

use holdfast_api::proto::etcdserverpb as pb;

use super::table::Table;
use super::{Lines, Printable, Style, Unsupported, headed, header_fields};
use crate::go::humanize;
use crate::go::json::{self, Object};

/// A response with its endpoint.
pub struct Located<T> {
    pub endpoint: String,
    pub response: T,
}

/// The result of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub endpoint: String,
    pub healthy: bool,
    /// The duration of the check in Go's format.
    pub took: String,
    /// Empty if the endpoint is healthy.
    pub error: String,
}

impl Printable for Vec<Health> {
    fn simple(&self, out: &mut Lines) {
        for health in self {
            let Health { endpoint, took, error, .. } = health;
            if error.is_empty() {
                out.line(format!("{endpoint} is healthy: successfully committed proposal: took = {took}"));
            } else {
                out.error_line(&format!("{endpoint} is unhealthy: failed to commit proposal: {error}"));
            }
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        for health in self {
            out.quoted("Endpoint", health.endpoint.as_bytes());
            out.field("Health", health.healthy);
            out.field("Took", &health.took);
            out.field("Error", &health.error);
            out.line("");
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(json::list(self.iter().map(|health| {
            Object::new()
                .raw("endpoint", json::string(&health.endpoint))
                .raw("health", health.healthy)
                .raw("took", json::string(&health.took))
                .text("error", &health.error)
        })))
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let row = |health: &Health| {
            let Health { endpoint, healthy, took, error } = health.clone();
            vec![endpoint, healthy.to_string(), took, error]
        };
        Ok(Table { header: &["endpoint", "health", "took", "error"], rows: self.iter().map(row).collect() })
    }
}

/// Without any response the list is `null`, as for a nil slice in Go.
fn list_or_null(items: Vec<Object>) -> String {
    if items.is_empty() { "null".to_owned() } else { json::list(items) }
}

impl Printable for Vec<Located<pb::StatusResponse>> {
    fn simple(&self, out: &mut Lines) {
        out.raw(status_table(self).comma_lines());
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        for Located { endpoint, response } in self {
            header_fields(out, response.header.as_ref());
            out.quoted("Version", response.version.as_bytes());
            out.quoted("StorageVersion", response.storage_version.as_bytes());
            out.field("DBSize", response.db_size);
            out.field("DBSizeInUse", response.db_size_in_use);
            out.field("DBSizeQuota", response.db_size_quota);
            out.field("Leader", response.leader);
            out.field("IsLearner", response.is_learner);
            out.field("RaftIndex", response.raft_index);
            out.field("RaftAppliedIndex", response.raft_applied_index);
            out.field("Errors", format!("[{}]", response.errors.join(" ")));
            out.quoted("Endpoint", endpoint.as_bytes());
            let downgrade = response.downgrade_info.clone().unwrap_or_default();
            out.quoted("DowngradeTargetVersion", downgrade.target_version.as_bytes());
            out.field("DowngradeEnabled", downgrade.enabled);
            out.line("");
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let item = |located: &Located<pb::StatusResponse>| {
            let object = Object::new().raw("Endpoint", json::string(&located.endpoint));
            object.raw("Status", status_json(&located.response))
        };
        Ok(list_or_null(self.iter().map(item).collect()))
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(status_table(self))
    }
}

fn status_json(status: &pb::StatusResponse) -> Object {
    let downgrade = status
        .downgrade_info
        .as_ref()
        .map(|info| Object::new().flag("enabled", info.enabled).text("targetVersion", &info.target_version));
    headed(status.header.as_ref())
        .text("version", &status.version)
        .number("dbSize", status.db_size)
        .number("leader", status.leader)
        .number("raftIndex", status.raft_index)
        .number("raftTerm", status.raft_term)
        .number("raftAppliedIndex", status.raft_applied_index)
        .list("errors", status.errors.iter().map(|error| json::string(error)))
        .number("dbSizeInUse", status.db_size_in_use)
        .flag("isLearner", status.is_learner)
        .text("storageVersion", &status.storage_version)
        .number("dbSizeQuota", status.db_size_quota)
        .object("downgradeInfo", downgrade)
}

const STATUS_HEADER: &[&str] = &[
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

fn status_table(all: &[Located<pb::StatusResponse>]) -> Table {
    let row = |located: &Located<pb::StatusResponse>| {
        let status = &located.response;
        let size = |bytes: i64| humanize::bytes(bytes.cast_unsigned());
        let member = status.header.map_or(0, |header| header.member_id);
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        let in_use = status.db_size_in_use.saturating_mul(100).checked_div(status.db_size).unwrap_or(100);
        vec![
            located.endpoint.clone(),
            format!("{member:x}"),
            status.version.clone(),
            status.storage_version.clone(),
            size(status.db_size),
            size(status.db_size_in_use),
            format!("{}%", 100 - in_use),
            size(status.db_size_quota),
            (status.leader == member).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    };
    Table { header: STATUS_HEADER, rows: all.iter().map(row).collect() }
}

impl Printable for Vec<Located<pb::HashKvResponse>> {
    fn simple(&self, out: &mut Lines) {
        out.raw(hash_table(self).comma_lines());
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        for Located { endpoint, response } in self {
            header_fields(out, response.header.as_ref());
            out.quoted("Endpoint", endpoint.as_bytes());
            out.field("Hash", response.hash);
            out.field("HashRevision", response.hash_revision);
            out.line("");
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let item = |located: &Located<pb::HashKvResponse>| {
            let response = &located.response;
            let hash = headed(response.header.as_ref())
                .number("hash", response.hash)
                .number("compact_revision", response.compact_revision)
                .number("hash_revision", response.hash_revision);
            Object::new().raw("Endpoint", json::string(&located.endpoint)).raw("HashKV", hash)
        };
        Ok(list_or_null(self.iter().map(item).collect()))
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(hash_table(self))
    }
}

fn hash_table(all: &[Located<pb::HashKvResponse>]) -> Table {
    let row = |located: &Located<pb::HashKvResponse>| {
        let response = &located.response;
        vec![located.endpoint.clone(), response.hash.to_string(), response.hash_revision.to_string()]
    };
    Table { header: &["endpoint", "hash", "hash_revision"], rows: all.iter().map(row).collect() }
}
