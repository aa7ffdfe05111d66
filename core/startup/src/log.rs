//! Start of the log and of the audit log.

use anyhow::{Context as _, Result};
use stanchion_config::{Config, Notice};
use stanchion_observe::audit::{AuditLog, Flush};
use stanchion_observe::logging::{Format, Logging, parse_level};
use stanchion_observe::metrics::Metrics;

/// Starts the log and writes the notices about the configuration.
pub fn start_log(config: &Config, notices: &[Notice]) -> Result<Logging> {
    let level =
        parse_level(&config.log_level).with_context(|| format!("unknown log level {}", config.log_level))?;
    let logging =
        Logging::start(&config.log_outputs, config.log_rotation.as_ref(), log_format(config), level)
            .context("logging cannot start")?;
    log_notices(notices);
    Ok(logging)
}

/// Writes the notices about the configuration.
pub fn log_notices(notices: &[Notice]) {
    for notice in notices {
        let more_fields = serde_json::json!(notice.fields).to_string();
        if notice.warning {
            tracing::warn!(more_fields, "{}", notice.message);
        } else {
            tracing::info!(more_fields, "{}", notice.message);
        }
    }
}

/// Returns the configured log format, or that for people if none is chosen and all outputs are terminals.
pub fn log_format(config: &Config) -> Format {
    let chosen = if config.log_format == "console" { Format::Console } else { Format::Json };
    let for_people =
        if config.log_format_is_chosen { None } else { Format::for_terminals(&config.log_outputs) };
    for_people.unwrap_or(chosen)
}

/// Starts the audit log, if one is configured. Dropping the guard writes the queued lines.
pub fn start_audit_log(config: &Config, metrics: &Metrics) -> Result<Option<(AuditLog, Flush)>> {
    let start = |settings| AuditLog::start(settings, metrics.server.audit_lost.clone());
    config.audit_log.clone().map(start).transpose().context("--audit-log")
}
