//! Output of the `endpoint` commands, with one result per endpoint.

use std::time::Duration;

use stanchion_client::proto::{HashKvResponse, StatusResponse};

use crate::client::print::json::{self, Object};
use crate::client::print::out::Colour;
use crate::client::print::{Answer, Out, Unsupported, fields};
use crate::client::settings::format_time;
use crate::output::{quoted, size, table};

/// Health of one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) took: Duration,
    /// Reason why the endpoint is unhealthy.
    pub(crate) error: Option<String>,
}

/// Health of several endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Healths(pub(crate) Vec<Health>);

impl Answer for Healths {
    /// Prints healthy endpoints. Failures go to standard error elsewhere.
    fn simple(&self, out: &mut Out<'_>) {
        for Health { endpoint, took, .. } in self.0.iter().filter(|health| health.error.is_none()) {
            out.coloured(
                Colour::Green,
                format_args!(
                    "{endpoint} is healthy: successfully committed proposal: took = {}",
                    format_time(*took)
                ),
            );
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        json::array(out, &self.0, |out, health| {
            Object::write(out, |object| {
                object.string("endpoint", &health.endpoint);
                object.plain("health", health.error.is_none());
                object.string("took", &format_time(health.took));
                object.text("error", health.error.as_deref().unwrap_or_default());
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        for health in &self.0 {
            out.line(format_args!("\"Endpoint\" : {}", quoted(health.endpoint.as_bytes())));
            out.line(format_args!("\"Health\" : {}", health.error.is_none()));
            out.line(format_args!("\"Took\" : {}", format_time(health.took)));
            out.line(format_args!("\"Error\" : {}\n", health.error.as_deref().unwrap_or_default()));
        }
        Ok(())
    }

    fn table(&self) -> Result<String, Unsupported> {
        let row = |health: &Health| {
            let error = health.error.clone().unwrap_or_default();
            vec![health.endpoint.clone(), health.error.is_none().to_string(), format_time(health.took), error]
        };
        Ok(table(&["endpoint", "health", "took", "error"], &self.0.iter().map(row).collect::<Vec<_>>()))
    }
}

/// Status of several members with their endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Statuses(pub(crate) Vec<(String, StatusResponse)>);

impl Statuses {
    fn rows(&self) -> Vec<Vec<String>> {
        let row = |(endpoint, status): &(String, StatusResponse)| {
            let member = status.header.unwrap_or_default().member_id;
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            let bytes = |count: i64| size(u64::try_from(count).unwrap_or_default());
            let used = status.db_size_in_use.saturating_mul(100).checked_div(status.db_size).unwrap_or(100);
            vec![
                endpoint.clone(),
                format!("{member:x}"),
                status.version.clone(),
                status.storage_version.clone(),
                bytes(status.db_size),
                bytes(status.db_size_in_use),
                format!("{}%", 100 - used),
                bytes(status.db_size_quota),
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
        self.0.iter().map(row).collect()
    }
}

impl Answer for Statuses {
    fn simple(&self, out: &mut Out<'_>) {
        self.rows().iter().for_each(|row| out.line(format_args!("{}", row.join(", "))));
    }

    fn json(&self, out: &mut Out<'_>) {
        json::array(out, &self.0, |out, (endpoint, status)| {
            Object::write(out, |object| {
                object.string("Endpoint", endpoint);
                object.object("Status", |object| status_json(object, status));
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        for (endpoint, status) in &self.0 {
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            fields::header(out, status.header.as_ref());
            out.line(format_args!("\"Version\" : {}", quoted(status.version.as_bytes())));
            out.line(format_args!("\"StorageVersion\" : {}", quoted(status.storage_version.as_bytes())));
            out.line(format_args!("\"DBSize\" : {}", status.db_size));
            out.line(format_args!("\"DBSizeInUse\" : {}", status.db_size_in_use));
            out.line(format_args!("\"DBSizeQuota\" : {}", status.db_size_quota));
            out.line(format_args!("\"Leader\" : {}", status.leader));
            out.line(format_args!("\"IsLearner\" : {}", status.is_learner));
            out.line(format_args!("\"RaftIndex\" : {}", status.raft_index));
            out.line(format_args!("\"RaftAppliedIndex\" : {}", status.raft_applied_index));
            out.line(format_args!("\"Errors\" : [{}]", status.errors.join(" ")));
            out.line(format_args!("\"Endpoint\" : {}", quoted(endpoint.as_bytes())));
            let target = quoted(downgrade.target_version.as_bytes());
            out.line(format_args!("\"DowngradeTargetVersion\" : {target}"));
            out.line(format_args!("\"DowngradeEnabled\" : {}\n", downgrade.enabled));
        }
        Ok(())
    }

    fn table(&self) -> Result<String, Unsupported> {
        let header = [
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
        Ok(table(&header, &self.rows()))
    }
}

fn status_json(object: &mut Object<'_, '_>, status: &StatusResponse) {
    object.header(status.header.as_ref());
    object.text("version", &status.version);
    object.value("dbSize", status.db_size);
    object.value("leader", status.leader);
    object.value("raftIndex", status.raft_index);
    object.value("raftTerm", status.raft_term);
    object.value("raftAppliedIndex", status.raft_applied_index);
    object.strings("errors", &status.errors);
    object.value("dbSizeInUse", status.db_size_in_use);
    object.value("isLearner", status.is_learner);
    object.text("storageVersion", &status.storage_version);
    object.value("dbSizeQuota", status.db_size_quota);
    if let Some(downgrade) = &status.downgrade_info {
        object.object("downgradeInfo", |object| {
            object.value("enabled", downgrade.enabled);
            object.text("targetVersion", &downgrade.target_version);
        });
    }
}

/// Data hashes of several members with their endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Hashes(pub(crate) Vec<(String, HashKvResponse)>);

impl Hashes {
    fn rows(&self) -> Vec<Vec<String>> {
        let row = |(endpoint, hash): &(String, HashKvResponse)| {
            vec![endpoint.clone(), hash.hash.to_string(), hash.hash_revision.to_string()]
        };
        self.0.iter().map(row).collect()
    }
}

impl Answer for Hashes {
    fn simple(&self, out: &mut Out<'_>) {
        self.rows().iter().for_each(|row| out.line(format_args!("{}", row.join(", "))));
    }

    fn json(&self, out: &mut Out<'_>) {
        json::array(out, &self.0, |out, (endpoint, hash)| {
            Object::write(out, |object| {
                object.string("Endpoint", endpoint);
                object.object("HashKV", |object| {
                    object.header(hash.header.as_ref());
                    object.value("hash", hash.hash);
                    object.value("compact_revision", hash.compact_revision);
                    object.value("hash_revision", hash.hash_revision);
                });
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        for (endpoint, hash) in &self.0 {
            fields::header(out, hash.header.as_ref());
            out.line(format_args!("\"Endpoint\" : {}", quoted(endpoint.as_bytes())));
            out.line(format_args!("\"Hash\" : {}", hash.hash));
            out.line(format_args!("\"HashRevision\" : {}\n", hash.hash_revision));
        }
        Ok(())
    }

    fn table(&self) -> Result<String, Unsupported> {
        Ok(table(&["endpoint", "hash", "hash revision"], &self.rows()))
    }
}
